//! A proxy that ends each connection in order after a while, as load balancers do.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;
use std::time::Instant;

use wakeful_testkit::s;

use crate::server::Etcd;
use crate::{Host, until};

/// A frame of HTTP/2: no error, and all open streams may finish.
const GOAWAY: &[u8] = b"\0\0\x08\x07\0\0\0\0\0\x7f\xff\xff\xff\0\0\0\0";

fn relay(mut host: TcpStream, mut member: TcpStream, closes: bool) -> io::Result<()> {
    let (mut from, mut to, begun) = (host.try_clone()?, member.try_clone()?, Instant::now());
    thread::spawn(move || io::copy(&mut from, &mut to));
    while begun.elapsed() < s(1) {
        let mut frame = vec![0; 9];
        member.read_exact(&mut frame)?;
        frame.resize(9 + u32::from_be_bytes([0, frame[0], frame[1], frame[2]]) as usize, 0);
        member.read_exact(&mut frame[9..])?;
        host.write_all(&frame)?;
    }
    host.write_all(GOAWAY)?;
    if closes { host.shutdown(Shutdown::Write) } else { io::copy(&mut member, &mut host).map(drop) }
}

#[test]
#[ignore = "needs etcd"]
fn a_goaway_is_no_outage_unless_no_new_connection_works() {
    let (etcd, listener) = (Etcd::new(), TcpListener::bind("127.0.23.250:0").unwrap());
    let (url, member) = (format!("etcd://{}", listener.local_addr().unwrap()), etcd.address);
    let proxy = thread::spawn(move || {
        for (number, host) in listener.incoming().take(10).enumerate() {
            thread::spawn(move || relay(host?, TcpStream::connect(member)?, number >= 4));
        }
    });
    let mut hosts = [Host::client(&url), Host::server_with(&crate::options(&url), "a", 1)];
    let mut leaving = Host::server(&etcd, "b", 1);
    until(&mut hosts, |hosts| {
        leaving.turn();
        hosts[0].ready == 2
    });
    crate::pass(&mut hosts, 4);
    drop(leaving);
    until(&mut hosts, |hosts| {
        assert!(!hosts[0].is_degraded(), "{:?}", hosts[0].notices);
        proxy.is_finished()
    });
    assert_eq!(hosts[0].intents(), 1);
    assert_eq!(hosts[0].notices, ["etcd is available"]);
    assert_eq!(hosts[1].notices, ["this host is registered", "etcd is available"]);
    until(&mut hosts, |hosts| hosts.iter().all(|host| host.told("is unavailable") == 1));
}
