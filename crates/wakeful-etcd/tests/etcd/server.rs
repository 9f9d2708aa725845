//! A real etcd on loopback: alone, as a cluster, or as a proxy.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use rustix::process::Signal;
use wakeful_harness::Process;

pub struct Etcd {
    pub address: SocketAddr,
    peer: SocketAddr,
    /// The value of `--initial-cluster`.
    cluster: String,
    /// The member in front of which this process is a proxy.
    behind: Option<SocketAddr>,
    /// Further flags of etcd, and of etcdctl.
    pub flags: Vec<String>,
    pub client_flags: Vec<String>,
    program: String,
    data: tempfile::TempDir,
    child: Option<Process>,
}

impl Etcd {
    pub fn new() -> Self {
        let mut etcd = Self::stopped();
        etcd.start();
        etcd
    }

    pub fn stopped() -> Self {
        // On an address of its own, no other test takes the port while etcd is away.
        static NEXT: AtomicU8 = AtomicU8::new(1);
        let own = SocketAddr::from(([127, 0, 23, NEXT.fetch_add(1, Ordering::Relaxed)], 0));
        let [address, peer] =
            [own; 2].map(|at| TcpListener::bind(at).unwrap()).map(|it| it.local_addr().unwrap());
        let (cluster, data) = (format!("{}=http://{peer}", peer.ip()), tempfile::tempdir().unwrap());
        Self {
            address,
            peer,
            cluster,
            behind: None,
            flags: vec![],
            client_flags: vec![],
            program: "etcd".into(),
            data,
            child: None,
        }
    }

    /// Returns a stopped etcd that checks the token of a keep-alive: 3.4.42, 3.5.28 or later.
    pub fn recent() -> Self {
        let mut etcd = Self::stopped();
        etcd.program = std::env::var("RECENT_ETCD").expect("RECENT_ETCD must name etcd 3.5.28 or later");
        etcd
    }

    /// Starts three members. The leader comes first.
    pub fn cluster() -> [Self; 3] {
        let mut members = [(); 3].map(|()| Self::stopped());
        let cluster = members.each_ref().map(|member| member.cluster.clone()).join(",");
        for member in &mut members {
            member.cluster.clone_from(&cluster);
            member.spawn();
        }
        members.iter().for_each(Self::wait);
        members
            .sort_by_cached_key(|member| member.count(|line| line.starts_with("etcd_server_is_leader")) == 0);
        members
    }

    pub fn proxy(&self) -> Self {
        let mut proxy = Self::stopped();
        proxy.behind = Some(self.address);
        proxy.program.clone_from(&self.program);
        proxy.start();
        proxy
    }

    pub fn url(&self) -> String {
        format!("etcd://{}", self.address)
    }

    pub fn start(&mut self) {
        self.spawn();
        self.wait();
    }

    fn client_url(&self) -> String {
        let has_tls = self.flags.iter().any(|flag| flag.starts_with("--cert-file"));
        format!("{}://{}", if has_tls { "https" } else { "http" }, self.address)
    }

    /// Returns the flags that say which member this is.
    fn identity(&self) -> String {
        let Self { peer, cluster, .. } = self;
        format!(
            "--name {} --initial-advertise-peer-urls http://{peer} --initial-cluster {cluster}",
            peer.ip()
        )
    }

    fn spawn(&mut self) {
        let (url, Self { address, peer, .. }) = (self.client_url(), &*self);
        let flags = match self.behind {
            Some(member) => format!(
                "grpc-proxy start --listen-addr {address} --advertise-client-url {address} --endpoints {member}"
            ),
            None => format!(
                "{} --listen-client-urls {url} --advertise-client-urls {url} --listen-peer-urls http://{peer} --bcrypt-cost 4",
                self.identity()
            ),
        };
        let mut etcd = Command::new(&self.program);
        etcd.args(flags.split(' ')).args(&self.flags).arg("--data-dir").arg(self.data.path().join("data"));
        self.child = Some(Process::spawn(etcd.stderr(Stdio::null())));
    }

    fn wait(&self) {
        let listens = (0..1_000).any(|_| {
            std::thread::sleep(Duration::from_millis(30));
            TcpStream::connect(self.address).is_ok()
        });
        assert!(listens, "etcd does not start");
        self.ask(&["get", "/"]);
    }

    pub fn kill(&mut self) {
        self.child = None;
    }

    pub fn lose_data(&mut self) {
        self.data = tempfile::tempdir().unwrap();
    }

    pub fn save(&self) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        self.ask(&["snapshot", "save", text(&folder.path().join("db"))]);
        folder
    }

    /// Stops etcd, and gives it the data of a snapshot.
    pub fn restore(&mut self, saved: &tempfile::TempDir) {
        self.kill();
        self.lose_data();
        let (from, to, identity) = (saved.path().join("db"), self.data.path().join("data"), self.identity());
        let words = ["snapshot", "restore", text(&from), "--data-dir", text(&to)];
        self.ask(&words.into_iter().chain(identity.split(' ')).collect::<Vec<_>>());
    }

    pub fn signal(&self, signal: Signal) {
        self.child.as_ref().unwrap().signal(signal);
    }

    /// Runs `etcdctl`, and returns its output.
    pub fn ask(&self, words: &[&str]) -> String {
        self.feed(words, "")
    }

    pub fn feed(&self, words: &[&str], input: &str) -> String {
        let mut etcdctl = Command::new("etcdctl");
        etcdctl.args(["--command-timeout=30s", "--dial-timeout=30s", "--endpoints", &self.client_url()]);
        etcdctl.args(&self.client_flags).args(words);
        let mut child = Process::piped(etcdctl.stderr(Stdio::piped()));
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.output();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns the sum of some of etcd's metrics.
    pub fn count(&self, is_wanted: impl Fn(&str) -> bool) -> u64 {
        let (mut socket, mut page) = (TcpStream::connect(self.address).unwrap(), String::new());
        socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        socket.read_to_string(&mut page).unwrap();
        let values = page.lines().filter(|line| is_wanted(line)).map(|line| line.rsplit(' ').next().unwrap());
        values.map(|value| value.parse::<u64>().unwrap()).sum()
    }
}

pub fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

impl Drop for Etcd {
    fn drop(&mut self) {
        self.kill();
    }
}
