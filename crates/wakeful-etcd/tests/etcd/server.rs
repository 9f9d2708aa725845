//! A real etcd on loopback.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

pub struct Etcd {
    pub address: SocketAddr,
    peer: SocketAddr,
    data: tempfile::TempDir,
    child: Option<Child>,
}

impl Etcd {
    pub fn new() -> Self {
        // On an address of its own, no other test takes the port while etcd is away.
        static NEXT: AtomicU8 = AtomicU8::new(1);
        let own = SocketAddr::from(([127, 0, 23, NEXT.fetch_add(1, Ordering::Relaxed)], 0));
        let [address, peer] =
            [own; 2].map(|at| TcpListener::bind(at).unwrap()).map(|it| it.local_addr().unwrap());
        let mut etcd = Self { address, peer, data: tempfile::tempdir().unwrap(), child: None };
        etcd.start();
        etcd
    }

    pub fn url(&self) -> String {
        format!("etcd://{}", self.address)
    }

    pub fn start(&mut self) {
        let Self { address, peer, .. } = self;
        let flags = format!(
            "--listen-client-urls http://{address} --advertise-client-urls http://{address} --listen-peer-urls http://{peer} \
             --initial-advertise-peer-urls http://{peer} --initial-cluster default=http://{peer} --data-dir"
        );
        let child =
            Command::new("etcd").args(flags.split(' ')).arg(self.data.path()).stderr(Stdio::null()).spawn();
        self.child = Some(child.expect("this test needs etcd"));
        let listens = (0..1_000).any(|_| {
            std::thread::sleep(Duration::from_millis(30));
            TcpStream::connect(self.address).is_ok()
        });
        assert!(listens, "etcd does not start");
        self.ask(&["get", "/"]);
    }

    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    pub fn lose_data(&mut self) {
        self.data = tempfile::tempdir().unwrap();
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self.child.as_ref().unwrap()), signal).unwrap();
    }

    /// Runs `etcdctl`, and returns its output.
    pub fn ask(&self, words: &[&str]) -> String {
        let flags = ["--command-timeout=30s", "--endpoints", &self.address.to_string()];
        let output =
            Command::new("etcdctl").args(flags).args(words).output().expect("this test needs etcdctl");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        self.kill();
    }
}
