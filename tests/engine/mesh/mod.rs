//! RouteMesh on real sockets, in virtual time.

mod bad_admissions;
mod bad_answers;
mod cables;
mod calls;
mod chaos;
mod completion_lane;
mod covered_endpoints;
mod crowd;
mod descriptors;
mod dialling;
mod many_channels;
mod pairs;
mod partings;
mod replacement;
mod requests;
mod restarts;
mod strangers;
mod time_outs;
mod walk;
