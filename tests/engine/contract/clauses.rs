//! Lists every clause of contract §10 with the test or the script that shows it. The tests below
//! check that this list and the tests of the contract agree.

use std::fs;
use std::path::Path;

use Chapter::{Bidirectional, Fanout, Isolation, Reconnect};
use Shown::{By, Script};

/// A heading of contract §10. `Isolation` is "Failure isolation and authority", `Reconnect` is "Reconnect and
/// termination".
#[derive(Debug, Clone, Copy, PartialEq)]
enum Chapter {
    Bidirectional,
    Fanout,
    Isolation,
    Reconnect,
}

impl Chapter {
    /// Returns the number of lines below the heading in contract §10.
    const fn lines(self) -> u8 {
        match self {
            Bidirectional | Reconnect => 5,
            Fanout => 4,
            Isolation => 3,
        }
    }

    /// Returns the modules that may hold the chapter's tests.
    const fn modules(self) -> &'static [&'static str] {
        match self {
            Bidirectional => &["bidirectional", "mesh"],
            Fanout => &["fairness", "fanout", "publishing", "subscribing"],
            Isolation => &["authority", "fanout", "isolation", "mesh", "pressure", "subscribing"],
            Reconnect => &["not_required", "reconnect", "sessions", "termination"],
        }
    }
}

/// How a clause is shown.
#[derive(Debug, Clone, Copy)]
enum Shown {
    /// By this test.
    By(&'static str),
    /// By this script, which needs more than Rust.
    Script(&'static str),
}

/// A clause: its chapter, its line below the heading, its text, and how it is shown.
type Clause = (Chapter, u8, &'static str, Shown);

const CLAUSES: &[Clause] = &[
    (
        Bidirectional,
        1,
        "a probe every 5 s without traffic",
        By("a_probe_goes_out_every_5_s_without_any_traffic"),
    ),
    (Bidirectional, 1, "in the turn at the grid point", By("a_probe_goes_out_in_the_turn_at_its_grid_point")),
    (
        Bidirectional,
        1,
        "one pending id, which alone is sent again",
        By("only_the_pending_id_is_sent_again_before_an_ack"),
    ),
    (
        Bidirectional,
        1,
        "no setting for the fixed times (contract §2)",
        By("no_setting_changes_the_check_interval_or_the_peer_deadline"),
    ),
    (
        Bidirectional,
        2,
        "the first matching ACK moves the deadline",
        By("the_first_matching_ack_moves_the_deadline"),
    ),
    (Bidirectional, 2, "a duplicate ACK does not", By("a_duplicate_ack_changes_nothing")),
    (Bidirectional, 2, "an earlier id does not", By("an_ack_with_a_previous_id_changes_nothing")),
    (
        Bidirectional,
        2,
        "another connection's id does not",
        By("an_ack_from_another_connection_changes_nothing"),
    ),
    (Bidirectional, 2, "an id never sent does not", By("an_ack_with_an_id_never_sent_changes_nothing")),
    (
        Bidirectional,
        3,
        "a half-open connection is lost after 15 s",
        By("a_half_open_connection_is_lost_at_exactly_15_s"),
    ),
    (
        Bidirectional,
        3,
        "and its transport is closed (contract §3)",
        By("a_half_open_connection_is_closed_when_it_is_lost"),
    ),
    (Bidirectional, 3, "an orderly close acts at once", By("an_orderly_close_takes_effect_at_once")),
    (Bidirectional, 3, "a transport loss acts at once", By("a_transport_loss_takes_effect_at_once")),
    (
        Bidirectional,
        3,
        "each end has its own reason (contract §9)",
        By("the_snapshot_shows_why_a_connection_ended"),
    ),
    (Bidirectional, 3, "calls fail without a ready peer", By("a_call_without_a_ready_peer_fails_at_once")),
    (
        Bidirectional,
        3,
        "and both its lanes are closed (contract §3)",
        By("a_half_open_pair_is_closed_on_both_lanes_when_it_is_lost"),
    ),
    (
        Bidirectional,
        3,
        "also during the opening",
        By("an_orderly_close_before_a_pair_is_ready_takes_effect_at_once"),
    ),
    (
        Bidirectional,
        3,
        "earlier records are delivered (contract §6)",
        By("records_sent_before_a_nodes_orderly_close_are_delivered_first"),
    ),
    (
        Bidirectional,
        3,
        "the loss of either lane acts at once",
        By("the_loss_of_either_lane_ends_the_pair_at_once"),
    ),
    (Bidirectional, 3, "calls to a lost node fail", By("a_call_to_a_lost_node_fails_at_once")),
    (Bidirectional, 4, "probes and ACKs reach no handler", By("probes_and_acks_reach_no_handler")),
    (
        Bidirectional,
        4,
        "application records do not extend the deadline",
        By("application_records_do_not_extend_the_deadline"),
    ),
    (
        Bidirectional,
        4,
        "other service records do not either",
        By("other_service_records_do_not_extend_the_deadline"),
    ),
    (
        Bidirectional,
        4,
        "only an ACK extends a pair's deadline",
        By("only_an_ack_extends_the_deadline_of_a_pair"),
    ),
    (
        Bidirectional,
        5,
        "ClientServer has one DEALER-ROUTER lane",
        By("one_physical_connection_carries_everything"),
    ),
    (Bidirectional, 5, "probes use that lane", By("probes_and_acks_use_the_lane_of_the_application_records")),
    (
        Bidirectional,
        5,
        "a pair has two ROUTER-ROUTER lanes",
        By("a_pair_has_two_physical_lanes_for_different_records"),
    ),
    (
        Bidirectional,
        5,
        "probes use the application lane",
        By("probes_and_acks_of_a_mesh_use_the_application_lane"),
    ),
    (
        Bidirectional,
        5,
        "and never the completion lane",
        By("a_probe_or_ack_on_the_completion_lane_is_a_protocol_error"),
    ),
    (
        Fanout,
        1,
        "the end of one socket closes no other",
        By("the_end_of_one_publisher_closes_no_other_connection"),
    ),
    (Fanout, 1, "ready with the first record, not before", By("a_publisher_is_ready_with_its_first_record")),
    (Fanout, 1, "one SUB socket for each publisher", By("each_publisher_gets_its_own_sub_socket")),
    (
        Fanout,
        1,
        "by descriptor or by endpoint, never mixed (contract §4)",
        By("fixed_endpoints_and_descriptors_do_not_mix"),
    ),
    (
        Fanout,
        1,
        "new descriptors do not disturb the other publishers",
        By("replaced_descriptors_leave_the_others_alone"),
    ),
    (
        Fanout,
        1,
        "the old socket is closed before a new one dials (contract §5)",
        By("a_new_socket_waits_for_the_physical_close_of_the_old_one"),
    ),
    (
        Fanout,
        1,
        "another generation is another run (contract §6)",
        By("another_generation_is_another_publisher"),
    ),
    (
        Fanout,
        1,
        "filters can change at any time",
        By("filter_changes_apply_to_present_and_future_publishers"),
    ),
    (Fanout, 1, "the first record may be a beacon", By("the_first_record_or_beacon_makes_a_publisher_ready")),
    (
        Fanout,
        1,
        "a connection alone is not enough (contract §5)",
        By("a_connection_alone_makes_no_publisher_ready"),
    ),
    (
        Fanout,
        1,
        "without a first record the engine dials again",
        By("a_publisher_without_a_first_record_is_dialled_again_after_20_s"),
    ),
    (
        Fanout,
        1,
        "after ready, records arrive whole and in order",
        By("records_arrive_whole_and_in_order_after_ready"),
    ),
    (
        Fanout,
        1,
        "each valid record moves the deadline (contract §4)",
        By("each_valid_record_moves_the_deadline"),
    ),
    (
        Fanout,
        1,
        "a disconnect acts at once (contract §5)",
        By("a_publisher_that_disconnects_is_lost_at_once"),
    ),
    (
        Fanout,
        1,
        "a new socket needs its own first record (contract §6)",
        By("a_lost_publisher_is_ready_again_only_on_the_first_record_of_a_new_socket"),
    ),
    (
        Fanout,
        2,
        "the beacon's exact topic, payload and two frames",
        By("a_beacon_of_exactly_two_frames_goes_out_every_5_s_during_traffic"),
    ),
    (Fanout, 2, "its bytes are fixed", By("the_beacon_has_two_frames_of_fixed_bytes_every_5_s")),
    (Fanout, 2, "also without traffic (contract §4)", By("a_beacon_goes_out_every_5_s_without_any_traffic")),
    (Fanout, 2, "missed grid points are skipped (contract §2)", By("missed_beacons_are_not_sent_later")),
    (
        Fanout,
        2,
        "a full subscriber does not block the publisher (contract §4)",
        By("a_full_or_absent_subscriber_never_blocks_a_publish"),
    ),
    (
        Fanout,
        2,
        "a beacon causes no ACK, event or count",
        By("a_beacon_reaches_no_handler_and_no_metric_and_is_not_answered"),
    ),
    (Fanout, 2, "the same with two publishers", By("a_beacon_is_neither_answered_nor_delivered_nor_counted")),
    (
        Fanout,
        2,
        "a publisher ignores its subscribers' data",
        By("a_publisher_ignores_what_its_subscribers_send"),
    ),
    (
        Fanout,
        3,
        "calls refuse the reserved topic (contract §4)",
        By("calls_refuse_the_reserved_topic_as_an_argument"),
    ),
    (Fanout, 3, "it cannot be published (contract §4)", By("no_application_can_publish_the_reserved_topic")),
    (Fanout, 3, "every other topic is free (contract §4)", By("every_other_topic_can_be_published")),
    (Fanout, 3, "any number of parts up to the bound", By("a_record_carries_0_to_254_parts")),
    (
        Fanout,
        3,
        "a format error on the reserved topic ends only that publisher",
        By("a_malformed_record_ends_only_its_publisher_at_once"),
    ),
    (Fanout, 3, "and not the other publisher", By("a_malformed_beacon_ends_only_its_publisher")),
    (
        Fanout,
        3,
        "a malformed record does not count as received (contract §4)",
        By("a_malformed_record_makes_no_publisher_ready"),
    ),
    (
        Fanout,
        3,
        "a longer topic is no format error (contract §4)",
        By("a_longer_topic_that_begins_with_the_reserved_bytes_is_not_reserved"),
    ),
    (Fanout, 4, "other peers are served during a flood", By("other_peers_are_served_during_a_flood")),
    (Fanout, 4, "and their probes are answered", By("a_flood_does_not_disturb_the_probes_of_other_peers")),
    (
        Fanout,
        4,
        "a rotation starts after the connection where the last one stopped",
        By("each_rotation_starts_after_the_connection_where_the_last_one_stopped"),
    ),
    (
        Fanout,
        4,
        "the same for publishers",
        By("each_rotation_starts_after_the_publisher_where_the_last_one_stopped"),
    ),
    (
        Isolation,
        1,
        "a publisher's silence does not affect the other",
        By("one_publishers_silence_does_not_affect_the_other"),
    ),
    (
        Isolation,
        1,
        "a silent publisher is lost after 15 s",
        By("a_silent_publisher_alone_is_lost_after_15_s"),
    ),
    (
        Isolation,
        1,
        "each end of a publisher has its own reason (contract §9)",
        By("the_snapshot_shows_each_publishers_state_and_last_failure"),
    ),
    (
        Isolation,
        1,
        "a peer's failure does not affect the other peers",
        By("one_peers_failure_leaves_the_other_connections_alone"),
    ),
    (Isolation, 1, "or the host's state", By("one_peers_failure_does_not_change_the_hosts_state")),
    (
        Isolation,
        1,
        "the other peers are served (contract §5)",
        By("the_other_peers_are_served_after_one_has_failed"),
    ),
    (
        Isolation,
        1,
        "calls fail as NotFound or Unavailable (contract §5)",
        By("a_failed_call_says_whether_a_peer_is_known"),
    ),
    (
        Isolation,
        1,
        "a node's failure does not affect the other nodes",
        By("one_nodes_failure_leaves_the_other_pairs_and_the_host_alone"),
    ),
    (
        Isolation,
        1,
        "the same for calls in a mesh (contract §5)",
        By("a_failed_channel_call_in_a_mesh_says_whether_a_member_is_known"),
    ),
    (
        Isolation,
        1,
        "a new listening lane has the present pressure (contract §9)",
        By("a_new_listening_lane_has_the_hosts_present_pressure"),
    ),
    (
        Isolation,
        1,
        "so has a dialled lane (contract §9)",
        By("a_new_dialled_lane_has_the_hosts_present_pressure"),
    ),
    (
        Isolation,
        1,
        "the same rule for a running host (contract §9)",
        By("a_new_lane_of_a_running_host_is_not_paused"),
    ),
    (
        Isolation,
        1,
        "a pause keeps no RID occupied (contract §9)",
        By("a_lost_peer_can_connect_again_during_a_pause"),
    ),
    (
        Isolation,
        1,
        "many short pauses keep no RID occupied (contract §9)",
        By("a_lost_peer_can_connect_again_during_short_pauses"),
    ),
    (
        Isolation,
        1,
        "short pauses lose no message (contract §9)",
        By("a_host_that_pauses_in_each_turn_gets_all_messages_of_a_lost_peer"),
    ),
    (
        Isolation,
        1,
        "the same for a new connection (contract §9)",
        By("a_pause_that_begins_before_the_first_probe_is_handled_loses_no_message"),
    ),
    (
        Isolation,
        1,
        "held messages do not block other peers (contract §9)",
        By("after_a_pause_one_peers_held_messages_delay_no_ack_to_another"),
    ),
    (
        Isolation,
        1,
        "in a mesh a pause applies to application lanes only (contract §9)",
        By("a_pause_holds_back_only_the_application_lanes_of_a_mesh"),
    ),
    (
        Isolation,
        1,
        "a pause never applies to fanout (contract §9)",
        By("a_pause_never_holds_back_published_records"),
    ),
    (
        Isolation,
        1,
        "a pause changes no readiness (contract §9)",
        By("a_pause_changes_no_readiness_host_state_or_deadline"),
    ),
    (
        Isolation,
        2,
        "checks go on while the Store cannot be read",
        By("checks_go_on_while_the_store_cannot_be_read"),
    ),
    (Isolation, 2, "the same for publishers", By("publishers_stay_ready_while_the_store_cannot_be_read")),
    (Isolation, 2, "ready renews no lease", By("a_ready_transport_renews_no_lease")),
    (Isolation, 3, "a verdict releases no authority", By("a_verdict_releases_no_authority")),
    (Isolation, 3, "evidence is for one run (contract §8)", By("evidence_is_for_one_run_of_a_node")),
    (
        Reconnect,
        1,
        "a new connection repeats the handshake",
        By("a_reconnect_redoes_the_handshake_on_a_new_connection"),
    ),
    (
        Reconnect,
        1,
        "a client verifies the identity again",
        By("a_reconnect_redoes_the_verification_of_identity"),
    ),
    (
        Reconnect,
        1,
        "also after a new list of servers",
        By("a_server_that_is_named_again_stays_connected_and_is_still_verified"),
    ),
    (Reconnect, 1, "so does a server", By("a_server_verifies_a_client_that_comes_back")),
    (
        Reconnect,
        1,
        "a new connection does not reuse ready",
        By("the_ready_state_does_not_pass_to_the_next_connection"),
    ),
    (Reconnect, 1, "or the pending probe", By("the_pending_probe_does_not_pass_to_the_next_connection")),
    (Reconnect, 1, "or pending requests", By("a_pending_request_does_not_pass_to_the_next_connection")),
    (Reconnect, 1, "or reply tokens", By("a_reply_token_does_not_pass_to_the_next_connection")),
    (
        Reconnect,
        1,
        "late records change nothing",
        By("records_of_an_ended_connection_do_not_affect_its_successor"),
    ),
    (
        Reconnect,
        1,
        "a newer connection waits (contract §5)",
        By("a_newer_connection_waits_for_the_end_of_the_older_one"),
    ),
    (Reconnect, 1, "and is refused if the older one answers", By("an_older_connection_that_answers_stays")),
    (
        Reconnect,
        1,
        "a new pair repeats both handshakes",
        By("a_lost_pair_redoes_both_handshakes_on_new_lanes"),
    ),
    (
        Reconnect,
        1,
        "a dialler verifies the identity again",
        By("a_reconnect_of_a_pair_redoes_the_verification_of_identity"),
    ),
    (Reconnect, 1, "so does a listener", By("a_node_that_comes_back_is_verified_by_the_listener")),
    (Reconnect, 1, "a new pair does not reuse ready", By("the_ready_state_does_not_pass_to_the_next_pair")),
    (
        Reconnect,
        1,
        "late records of a pair change nothing",
        By("records_of_an_ended_pair_do_not_affect_its_successor"),
    ),
    (Reconnect, 1, "session bindings", By("nothing_of_a_session_is_reused_after_a_reconnect")),
    (
        Reconnect,
        2,
        "descriptors leave out a pair of Object Clients",
        By("descriptors_leave_out_a_pair_of_object_clients"),
    ),
    (
        Reconnect,
        2,
        "a manual pair ends as NotRequired, unprobed and not retried",
        By("a_manual_pair_of_object_clients_ends_as_not_required_before_ready"),
    ),
    (
        Reconnect,
        2,
        "except for a changed intent (contract §3)",
        By("only_a_changed_intent_retries_a_pair_that_was_not_required"),
    ),
    (
        Reconnect,
        2,
        "and for a node that a descriptor names as needed (contract §3)",
        By("a_needed_node_is_dialled_again_after_another_process_said_not_required"),
    ),
    (Reconnect, 3, "each request ends once", By("each_request_ends_exactly_once_whatever_races")),
    (Reconnect, 3, "nothing is sent again", By("nothing_is_sent_again_on_the_next_connection")),
    (Reconnect, 3, "to no other server either", By("nothing_is_sent_again_to_another_server")),
    (Reconnect, 3, "nothing is sent again on the next pair", By("nothing_is_sent_again_on_the_next_pair")),
    (Reconnect, 4, "a client leaves no timer", By("a_client_that_stops_leaves_no_timer_behind")),
    (Reconnect, 4, "a server leaves no timer", By("a_server_that_stops_leaves_no_timer_behind")),
    (
        Reconnect,
        4,
        "requests end before connections (contract §7)",
        By("pending_requests_end_before_their_connections"),
    ),
    (Reconnect, 4, "peers are notified", By("a_host_that_stops_notifies_its_peers_and_closes")),
    (
        Reconnect,
        4,
        "accepted work goes on (contract §7)",
        By("a_draining_host_keeps_its_connections_for_accepted_work"),
    ),
    (Reconnect, 4, "a node leaves no timer", By("a_node_that_stops_leaves_no_timer_behind")),
    (
        Reconnect,
        4,
        "its peers are notified",
        By("a_node_that_stops_notifies_its_peers_and_closes_both_lanes"),
    ),
    (
        Reconnect,
        4,
        "also during the opening",
        By("a_node_that_ends_during_the_opening_notifies_its_peer_on_the_application_lane"),
    ),
    (Reconnect, 4, "nothing remains after Relocate", By("a_host_that_relocates_leaves_no_timer_behind")),
    (Reconnect, 4, "the same for a node", By("a_node_that_relocates_leaves_no_timer_behind")),
    (Reconnect, 5, "other runtimes show the same times and results", Script(".ci/languages")),
];

/// A test of the contract, as found in the source.
struct Test {
    module: String,
    name: String,
    /// Whether a doc comment stands right above the test.
    is_documented: bool,
}

/// Returns every test in `tests/engine/contract`, except those in this file, and the contract's tests of sessions.
fn tests() -> Vec<Test> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/engine/contract");
    let mut tests = Vec::new();
    tests_of("sessions", include_str!("../sessions/contract.rs"), &mut tests);
    for entry in fs::read_dir(folder).expect("tests/engine/contract must be readable") {
        let path = entry.expect("tests/engine/contract must be readable").path();
        let module = path.file_stem().expect("a source file has a name").to_string_lossy().into_owned();
        if module != "clauses" {
            tests_of(
                &module,
                &fs::read_to_string(&path).expect("a source file must be readable"),
                &mut tests,
            );
        }
    }
    tests
}

fn tests_of(module: &str, text: &str, tests: &mut Vec<Test>) {
    let lines: Vec<&str> = text.lines().map(str::trim_start).collect();
    for (at, _) in lines.iter().enumerate().filter(|(_, line)| **line == "#[test]") {
        let name = lines[at..].iter().find_map(|line| line.strip_prefix("fn ")?.split('(').next());
        let name = name.expect("a test is a function").to_owned();
        let is_documented = at > 0 && lines[at - 1].starts_with("/// ");
        tests.push(Test { module: module.to_owned(), name, is_documented });
    }
}

/// Every line of contract §10 has a clause.
#[test]
fn every_line_of_the_contract_is_listed() {
    for chapter in [Bidirectional, Fanout, Isolation, Reconnect] {
        let mut lines: Vec<u8> =
            CLAUSES.iter().filter(|(of, ..)| *of == chapter).map(|(_, line, ..)| *line).collect();
        assert!(lines.is_sorted(), "{chapter:?} must list its lines in order");
        lines.dedup();
        assert_eq!(lines, (1..=chapter.lines()).collect::<Vec<u8>>(), "{chapter:?}");
    }
}

/// Every test that a clause names exists, in a module of the clause's chapter.
#[test]
fn every_test_that_a_clause_names_exists() {
    let tests = tests();
    for (chapter, line, clause, shown) in CLAUSES {
        let By(name) = shown else { continue };
        let exists = |test: &Test| test.name == *name && chapter.modules().contains(&test.module.as_str());
        assert!(tests.iter().any(exists), "{chapter:?} {line}, {clause}: there is no test {name}");
    }
}

/// Every script that a clause names exists.
#[test]
fn every_script_that_a_clause_names_exists() {
    for (.., clause, shown) in CLAUSES {
        let Script(path) = shown else { continue };
        assert!(Path::new(env!("CARGO_MANIFEST_DIR")).join(path).is_file(), "{clause}: there is no {path}");
    }
}

/// Every test of the contract has exactly one clause, and a doc comment that states it.
#[test]
fn every_test_of_the_contract_has_one_clause() {
    for Test { module, name, is_documented } in tests() {
        let listed = CLAUSES.iter().filter(|(.., shown)| matches!(shown, By(by) if *by == name)).count();
        assert_eq!(listed, 1, "{module}::{name} has {listed} clauses, not one");
        assert!(is_documented, "{module}::{name} has no doc comment");
    }
}
