//! Discovery through etcd.
