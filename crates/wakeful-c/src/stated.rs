//! Holds the defaults and bounds that the header states against the library.
//!
//! A setting's comment has a sentence `Default D; A to B.` or `Default D; from A.` for each group of roles. The library
//! must take both bounds, and refuse their neighbours. The `Debug` text of a builder shows its default.

use std::ffi::CStr;
use std::time::Duration;

use wakeful::{
    EngineBuilder, FILTER_BYTES_MAX, NAME_BYTES_MAX, SECRET_BYTES_MAX, SERVES_MAX, TOPIC_BYTES_MAX, Transport,
};

use crate::abi::{Growing, nanos, wakeful_bytes, wakeful_text};
use crate::engine::{WAKEFUL_FLUSH_IMMEDIATE, WAKEFUL_TRANSPORT_LIBZMQ, wakeful_config};
use crate::registration::wakeful_flag::{WAKEFUL_FLAG_FILTERS_LATER, WAKEFUL_FLAG_SERVERS_LATER};
use crate::registration::wakeful_registration;
use crate::role::wakeful_role::{
    self, WAKEFUL_CLIENT, WAKEFUL_PUBLISHER, WAKEFUL_SERVER, WAKEFUL_SESSION_LISTENER, WAKEFUL_SUBSCRIBER,
};
use crate::status::WAKEFUL_ERROR_INVALID;

const HEADER: &str = include_str!("../include/wakeful.h");
/// Fields that are no amounts.
const CHOICES: [&str; 10] = [
    "size",
    "role",
    "flags",
    "object_role",
    "generation",
    "seed",
    "transport",
    "flush",
    "uncapped_retransmission",
    "strict_budget",
];
const DAY: u64 = 86_400_000_000_000;

/// Returns the number fields of a struct in the header, each with its comment.
fn fields(name: &str) -> Vec<(&'static str, String)> {
    let (_, body) = HEADER.split_once(&format!("typedef struct {name} {{\n")).unwrap();
    let (mut all, mut comment) = (Vec::new(), String::new());
    for line in body.lines().map(str::trim).take_while(|line| !line.starts_with('}')) {
        if let Some(text) = line.strip_prefix("//") {
            comment = format!("{comment}{} ", text.trim());
            continue;
        }
        let (field, comment) =
            (line.rsplit(' ').next().unwrap().trim_end_matches(';'), std::mem::take(&mut comment));
        if line.starts_with("uint") && !CHOICES.contains(&field) {
            all.push((field, comment));
        }
    }
    all
}

fn amount(text: &str) -> Option<u64> {
    let (number, unit) = text.split_once(' ').unwrap_or((text, ""));
    let unit = match unit {
        "" | "ns" => 1,
        "us" => 1_000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "h" => DAY / 24,
        _ => 1 << (10 + 10 * ["KiB", "MiB", "GiB", "TiB"].iter().position(|known| *known == unit)?),
    };
    Some(number.replace(',', "").parse::<u64>().ok()? * unit)
}

/// The settings of an engine or of a registration.
trait Settings {
    /// Returns whether the library takes them.
    fn are_taken(&self) -> bool;
    fn debug(&self) -> String;
}

impl Settings for wakeful_config {
    fn are_taken(&self) -> bool {
        self.builder().unwrap().build().is_ok()
    }

    fn debug(&self) -> String {
        format!("{:?}", self.builder().unwrap())
    }
}

impl Settings for wakeful_registration {
    fn are_taken(&self) -> bool {
        // Only libzmq counts the records of a queue.
        let transport = if self.queue_records_max == 0 { 0 } else { WAKEFUL_TRANSPORT_LIBZMQ };
        let mut engine = wakeful_config { transport, ..config() }.builder().unwrap().build().unwrap();
        self.register(&mut engine).inspect_err(|status| assert_eq!(*status, WAKEFUL_ERROR_INVALID)).is_ok()
    }

    fn debug(&self) -> String {
        match self.role {
            role if role == WAKEFUL_SERVER as u32 => format!("{:?}", self.server().unwrap()),
            role if role == WAKEFUL_CLIENT as u32 => format!("{:?}", self.client(&[]).unwrap()),
            role if role == WAKEFUL_PUBLISHER as u32 => format!("{:?}", self.publisher().unwrap()),
            role if role == WAKEFUL_SUBSCRIBER as u32 => format!("{:?}", self.subscriber(&[]).unwrap()),
            _ => format!("{:?}", self.listener().unwrap()),
        }
    }
}

fn config() -> wakeful_config {
    Growing::zeroed()
}

fn end(role: wakeful_role) -> wakeful_registration {
    const ANY_PORT: &CStr = c"tcp://127.0.0.1:0";
    let mut end =
        wakeful_registration { role: role as u32, name: wakeful_text::lend(c"a"), ..Growing::zeroed() };
    if role == WAKEFUL_CLIENT {
        end.flags = WAKEFUL_FLAG_SERVERS_LATER as u64;
    } else if role == WAKEFUL_SUBSCRIBER {
        end.flags = WAKEFUL_FLAG_FILTERS_LATER as u64;
    } else {
        end.bind = wakeful_text::lend(ANY_PORT);
    }
    if role == WAKEFUL_SERVER || role == WAKEFUL_CLIENT {
        (end.rid, end.generation) = (wakeful_bytes::lend("a"), 1);
    }
    end
}

/// Makes settings in which one field has the given value, if that fits the field.
type Make = Box<dyn Fn(u64) -> Option<Box<dyn Settings>>>;

macro_rules! settings {
    ($($base:expr => $($field:ident)+;)+) => {
        vec![$($((stringify!($field), Box::new(|value: u64| {
            let mut settings = $base;
            settings.$field = value.try_into().ok()?;
            Some(Box::new(settings) as Box<dyn Settings>)
        }) as Make)),+),+]
    };
}

/// Checks each sentence of each field. `makers` has one entry for each sentence, in the order of the field's comment.
fn check(name: &str, makers: &[(&str, Make)]) {
    for (field, comment) in fields(name) {
        let sentences: Vec<_> =
            comment.split("Default ").skip(1).map(|text| text.split(". ").next().unwrap()).collect();
        let makers: Vec<_> = makers.iter().filter(|(known, _)| *known == field).collect();
        assert!(!sentences.is_empty() && sentences.len() == makers.len(), "{field}: {comment}");
        for (sentence, (_, make)) in sentences.into_iter().zip(makers) {
            check_sentence(field, sentence, make);
        }
    }
}

fn check_sentence(field: &str, sentence: &str, make: &Make) {
    let (default, bounds) = sentence.split_once("; ").unwrap();
    let (least, most) = bounds.split_once(" to ").unzip();
    let least = amount(least.or(bounds.strip_prefix("from ")).unwrap()).unwrap();
    let is_taken = |value| make(value).map(|settings| settings.are_taken());
    assert_eq!(is_taken(least), Some(true), "{field}: {sentence}");
    assert!(least == 1 || is_taken(least - 1) == Some(false), "{field}: {sentence}");
    if let Some(most) = most.map(|most| amount(most).unwrap()) {
        assert_eq!([most, most + 1].map(is_taken), [Some(true), Some(false)], "{field}: {sentence}");
    } else {
        assert_eq!(
            is_taken(u64::MAX).or_else(|| is_taken(u32::MAX.into())),
            Some(true),
            "{field}: {sentence}"
        );
    }

    let [unset, set] = [0, least].map(|value| make(value).unwrap().debug());
    if ["ping_time_apart", "silence_time_max"].contains(&field) {
        // Neither can be left out alone, so they have a test of their own.
    } else if let Some(default) = amount(default) {
        assert_ne!(unset, set, "{field} does not reach the builder");
        assert_eq!(unset, make(default).unwrap().debug(), "{field}: {sentence}");
    } else {
        // There is no limit, or the engine derives it from other settings. So the builder has no number.
        let same = unset.bytes().zip(set.bytes()).take_while(|(one, other)| one == other).count();
        assert!(
            ["None", "0,", "0 ", "0ns"].iter().any(|none| unset[same..].starts_with(none)),
            "{field}: {unset}"
        );
    }
}

#[test]
fn the_header_states_the_true_default_and_bounds_of_each_setting_of_an_engine() {
    let makers = settings! {
        config() => queue_frames_max share_bytes_max share_time_max receiving_time_max
            pause_bytes_max pause_records_max snapshot_entries_max connections_max requests_max replies_max
            window_bytes_max window_budget_bytes retry_wait_max spin_time_max tls_time_max reserve_connections dscp
            shared_memory_bytes_max ring_bytes;
    };
    check("wakeful_config", &makers);
}

#[test]
fn a_zeroed_config_has_the_defaults_and_each_field_that_is_set_reaches_the_builder() {
    let (new, budget) = (EngineBuilder::new, Duration::from_millis(2));
    for (config, expected) in [
        (config(), new()),
        (
            wakeful_config { transport: WAKEFUL_TRANSPORT_LIBZMQ, ..config() },
            new().transport(Transport::Libzmq),
        ),
        (wakeful_config { flush: WAKEFUL_FLUSH_IMMEDIATE, ..config() }, new().deferred_flush(false)),
        (wakeful_config { receiving_time_max: nanos(budget), ..config() }, new().receiving_time_max(budget)),
    ] {
        assert_eq!(config.debug(), format!("{expected:?}"));
    }
}

#[test]
fn the_settings_of_the_network_reach_the_builder() {
    let from = |text| wakeful_config {
        source_address: wakeful_text::lend(text),
        uncapped_retransmission: 1,
        ..config()
    };
    let expected =
        config().builder().ok().unwrap().source_address([10, 0, 0, 1].into()).cap_retransmission(false);
    assert_eq!(format!("{:?}", from(c"10.0.0.1").builder().ok().unwrap()), format!("{expected:?}"));
    assert!(from(c"localhost").builder().is_err());
}

#[test]
fn the_header_states_the_true_default_and_bounds_of_each_setting_of_a_registration() {
    let makers = settings! {
        end(WAKEFUL_SESSION_LISTENER) => message_bytes_max;
        end(WAKEFUL_SERVER) => message_bytes_max queue_bytes_max request_wait_max weight window_bytes_max;
        end(WAKEFUL_CLIENT) => requests_per_member_max;
        end(WAKEFUL_SUBSCRIBER) => queue_bytes_max;
        end(WAKEFUL_PUBLISHER) => queue_records_max filters_queued_max filters_max subscribers_max retain_latest
            require_subscribers;
        end(WAKEFUL_SESSION_LISTENER) => queue_bytes_max sessions_max frame_time_max write_time_max handshake_time_max
            unsent_bytes_max bytes_per_second_min queue_budget_bytes sessions_per_address_max login_time_max
            idle_time_max input_budget_bytes;
        wakeful_registration { silence_time_max: DAY, ..end(WAKEFUL_SESSION_LISTENER) } => ping_time_apart;
        wakeful_registration { ping_time_apart: 10_000_000, ..end(WAKEFUL_SESSION_LISTENER) } => silence_time_max;
    };
    check("wakeful_registration", &makers);
}

#[test]
fn the_header_states_the_true_default_heartbeat() {
    let [ping_time_apart, silence_time_max] = ["ping_time_apart", "silence_time_max"].map(|name| {
        let (_, comment) =
            fields("wakeful_registration").into_iter().find(|(field, _)| *field == name).unwrap();
        amount(comment.split_once("Default ").unwrap().1.split_once(';').unwrap().0).unwrap()
    });
    let stated = wakeful_registration { ping_time_apart, silence_time_max, ..end(WAKEFUL_SESSION_LISTENER) };
    assert_eq!(stated.debug(), end(WAKEFUL_SESSION_LISTENER).debug());
}

#[test]
fn the_header_states_the_true_lengths_of_names_and_lists() {
    for stated in [
        format!("The channel or mesh, 1 to {NAME_BYTES_MAX} bytes"),
        format!("The name of this node, 1 to {NAME_BYTES_MAX} bytes"),
        format!("both ends share, 1 to {SECRET_BYTES_MAX} bytes"),
        format!("its topics, each at most {FILTER_BYTES_MAX} bytes"),
        format!("a topic has at most {TOPIC_BYTES_MAX} bytes"),
        format!("its channels, at most {},{:03}.", SERVES_MAX / 1000, SERVES_MAX % 1000),
    ] {
        assert!(HEADER.contains(&stated), "{stated}");
    }
}
