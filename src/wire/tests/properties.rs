//! Properties of all records and of arbitrary bytes.

use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::*;
use crate::endpoint::Endpoint;
use crate::wire::credit::Grant;

/// Generates a text that is valid as a name, with at most `bytes_max` bytes. It may have multi-byte
/// characters.
fn text(least: usize, bytes_max: usize) -> impl Strategy<Value = String> {
    vec(any::<char>().prop_filter("NUL", |&c| c != '\0'), least..64).prop_map(move |chars| {
        let mut text = String::new();
        for c in chars {
            if text.len() + c.len_utf8() <= bytes_max {
                text.push(c);
            }
        }
        text
    })
}

fn any_channel() -> impl Strategy<Value = ChannelName> {
    text(1, 255).prop_map(|name| ChannelName::new(&name).unwrap())
}

fn any_endpoint() -> impl Strategy<Value = Endpoint> {
    prop_oneof![
        (any::<std::net::IpAddr>(), 1..=u16::MAX)
            .prop_filter("wildcard", |(host, _)| !host.to_canonical().is_unspecified())
            .prop_map(|address| format!("tcp://{}", std::net::SocketAddr::from(address))),
        text(1, 103)
            .prop_filter("no path", |path| !path.starts_with('*') && path != "@")
            .prop_map(|path| format!("ipc://{path}")),
    ]
    .prop_map(|text| Endpoint::exact(&text).unwrap())
}

fn any_service() -> impl Strategy<Value = Service> {
    prop_oneof![
        (text(1, 255), select(ObjectRole::ALL), option::of(any_endpoint())).prop_map(
            |(mesh, role, completion)| {
                Service::RouteMesh { mesh: MeshName::new(&mesh).unwrap(), role, completion }
            }
        ),
        (any_channel(), any::<u32>()).prop_map(|(channel, limit)| client(channel, limit)),
        (any_channel(), any::<u32>()).prop_map(|(channel, limit)| server(channel, limit)),
    ]
}

fn any_identity() -> impl Strategy<Value = Identity> {
    (any_service(), vec(any::<u8>(), 1..=255), 1..=u64::MAX, text(0, 255), option::of(any_endpoint()))
        .prop_map(|(service, rid, generation, security, endpoint)| Identity {
            service,
            rid: Rid::new(rid).unwrap(),
            generation: Generation::new(generation).unwrap(),
            security: SecurityId::new(&security).unwrap(),
            endpoint,
        })
}

fn any_body() -> impl Strategy<Value = AdmissionBody> {
    let channels = btree_map(any_channel(), (0..=10_000u32).prop_map(|w| Weight::new(w).unwrap()), 0..8);
    let extensions = btree_map(any::<u8>(), vec(any::<u8>(), 0..32).prop_map(Vec::into_boxed_slice), 0..8);
    (any_identity(), select(HostState::ALL), channels, extensions).prop_map(
        |(identity, state, channels, extensions)| {
            // Reverse the order, so that the constructor has to sort.
            let channels = channels.into_iter().rev().collect();
            let extensions = extensions.into_iter().rev().collect();
            AdmissionBody::new(identity, state, channels, extensions).unwrap()
        },
    )
}

fn any_announce() -> impl Strategy<Value = Announce> {
    select(&[Announce::Hello, Announce::Admit, Announce::Update][..])
}

fn any_outcome() -> impl Strategy<Value = Outcome> {
    (0..=13u8).prop_map(|number| Outcome::from_number(number).unwrap())
}

/// Generates the head of any record, and a number of payload parts that its command takes.
fn any_head() -> impl Strategy<Value = (Vec<u8>, usize)> {
    let numbers = (1..=i64::MAX as u64, 1..=u64::MAX, any::<u32>(), any_outcome(), any_channel());
    let short = (select(Command::ALL), numbers, any::<Index>()).prop_filter_map(
        "an admission",
        |(command, (id, correlation, reason, outcome, channel), parts)| {
            let id = ProbeId::new(id).unwrap();
            let correlation = Correlation::new(correlation).unwrap();
            let channel = Name::from(&channel);
            let record = match command {
                Command::Hello | Command::Admit | Command::Update => return None,
                Command::Reject => Record::Reject(RejectReason::from_number(reason)),
                Command::LivenessProbe => Record::LivenessProbe(id),
                Command::LivenessAck => Record::LivenessAck(id),
                Command::Grant => Record::Grant(Grant {
                    limit: correlation.get(),
                    consumed: id.get(),
                    handled: reason.into(),
                    discarded: id.get() / 3,
                }),
                Command::Cancel => Record::Cancel(&[7; 16]),
                Command::More => Record::More(&[7; 32]),
                Command::Piece => Record::Piece { correlation },
                Command::TimedRequest | Command::StreamRequest => Record::TimedRequest {
                    is_streamed: command == Command::StreamRequest,
                    correlation,
                    millis: reason,
                    channel: (reason % 2 == 0).then_some(channel),
                },
                Command::Reclaim => Record::Reclaim,
                Command::Release => Record::Release(id.get()),
                Command::Fragment => Record::Fragment,
                Command::Closing => Record::Closing,
                Command::LastCall => Record::LastCall { revision: correlation.get(), records: id.get() },
                Command::NodeSend => Record::NodeSend,
                Command::NodeRequest => Record::NodeRequest { correlation },
                Command::ChannelSend => Record::ChannelSend { channel },
                Command::ChannelRequest => Record::ChannelRequest { correlation, channel },
                Command::Reply => Record::Reply { correlation, outcome },
            };
            let mut head = Vec::new();
            record.emit(&mut head);
            assert!(!record.carries_payload() || record.head_bytes() == head.len());
            let (least, most) = record.parts().into_inner();
            let parts = least + parts.index(most - least + 1);
            assert_eq!(Record::parse(&head, parts), Ok(record), "the record must stay the same");
            Some((head, parts))
        },
    );
    let long = (any_body(), any_announce(), select(Lane::ALL))
        .prop_map(|(body, announce, lane)| (emitted(&body, announce, lane), 0));
    prop_oneof![short, long]
}

/// Checks a head that may be invalid. If it parses, it must be emitted with the same bytes. Otherwise the
/// error must name a byte of the head or its end. Parsing must not allocate.
fn check_any_bytes(head: &[u8], parts: usize) {
    let mut parsed = None;
    let allocated = allocation_counter::measure(|| parsed = Some(Record::parse(head, parts)));
    assert_eq!(allocated.count_total, 0);
    match parsed.unwrap() {
        Ok(record) => {
            let mut again = Vec::new();
            record.emit(&mut again);
            assert_eq!(again, head);
            assert!(record.parts().contains(&parts));
        }
        Err(error) => assert!(error.at <= head.len(), "{error}"),
    }
}

proptest! {
    #[test]
    fn an_emitted_record_parses_to_the_same_record((head, parts) in any_head()) {
        prop_assert!(Record::parse(&head, parts).is_ok());
        check_any_bytes(&head, parts);
    }

    #[test]
    fn a_parsed_admission_has_the_fields_of_its_body(
        body in any_body(), announce in any_announce(), lane in select(Lane::ALL),
    ) {
        let head = emitted(&body, announce, lane);
        let (kind, admission) = match Record::parse(&head, 0).unwrap() {
            Record::Hello(admission) => (Announce::Hello, admission),
            Record::Admit(admission) => (Announce::Admit, admission),
            Record::Update(admission) => (Announce::Update, admission),
            other => panic!("{other:?}"),
        };
        let Identity { service, rid, generation, security, endpoint } = body.identity();
        prop_assert_eq!(kind, announce);
        prop_assert_eq!(admission.topology(), service.topology());
        prop_assert_eq!(admission.role(), service.role());
        prop_assert_eq!(admission.name(), service.name());
        prop_assert_eq!(admission.lane() == lane, service.topology() == TopologyKind::RouteMesh || lane == Lane::Application);
        prop_assert_eq!(admission.state(), body.state());
        prop_assert_eq!(admission.rid(), rid.as_bytes());
        prop_assert_eq!(admission.generation(), *generation);
        prop_assert_eq!(admission.revision(), body.revision());
        prop_assert_eq!(admission.pair(), PAIR);
        prop_assert_eq!(admission.security(), security.as_str());
        prop_assert_eq!(admission.endpoint(), endpoint.as_ref().map(Endpoint::as_str));
        prop_assert!(admission.channels().eq(body.channels().iter().map(|(name, weight)| (name.into(), *weight))));
    }

    #[test]
    fn a_truncated_head_parses_only_at_the_end_of_an_optional_field((head, parts) in any_head(), cut in any::<Index>()) {
        let length = cut.index(head.len());
        let is_whole = match head[3] {
            12 => length > 5 && length % 8 == 5,
            15 => length > 5 && length % 16 == 5,
            52 | 53 => length == 17,
            _ => false,
        };
        prop_assert_eq!(Record::parse(&head[..length], parts).is_ok(), is_whole);
    }

    #[test]
    fn any_bytes_fail_to_parse_or_are_emitted_unchanged(head in vec(any::<u8>(), 0..512), parts in 0..300usize) {
        check_any_bytes(&head, parts);
    }

    #[test]
    fn any_body_after_a_valid_start_fails_to_parse_or_is_emitted_unchanged(
        command in any::<u8>(), body in vec(prop_oneof![any::<u8>(), 0..3u8], 0..512), parts in 0..2usize,
    ) {
        check_any_bytes(&[&[0x5A, 0x4D, 1, command, 0], &body[..]].concat(), parts);
    }

    #[test]
    fn a_corrupted_head_fails_to_parse_or_is_emitted_unchanged(
        (head, parts) in any_head(), changes in vec((any::<Index>(), any::<u8>(), 0..3u8), 1..6),
    ) {
        let mut head = head;
        for (at, byte, kind) in changes {
            let at = at.index(head.len() + 1);
            match kind {
                0 => head.insert(at, byte),
                1 if at < head.len() => { head.remove(at); }
                _ if at < head.len() => head[at] ^= byte,
                _ => head.truncate(at),
            }
        }
        check_any_bytes(&head, parts);
    }

    /// Overwrites four bytes anywhere in the head. At some positions they are a count or a length.
    #[test]
    fn a_huge_count_or_length_allocates_nothing((head, parts) in any_head(), at in any::<Index>(), huge in select(&[0xFF, 0x7F, 0x80][..])) {
        let mut head = head;
        let at = at.index(head.len());
        let end = head.len().min(at + 4);
        head[at..end].fill(huge);
        check_any_bytes(&head, parts);
    }

    #[test]
    fn the_endpoint_check_accepts_exactly_the_texts_that_parse(
        text in prop_oneof![
            "(tcp|ipc|udp)://[0-9.:*\\[\\]a-f%+]{0,24}",
            "tcp://\\[::(ffff:)?0?(.0.0.0)?(%[0-9])?\\]:[0-9]",
            any_endpoint().prop_map(|endpoint| endpoint.to_string()),
            text(0, 200),
        ],
    ) {
        prop_assert_eq!(Endpoint::check(&text).is_ok(), Endpoint::exact(&text).is_ok());
    }
}
