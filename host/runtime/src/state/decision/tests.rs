#![allow(clippy::unwrap_used)]

use mz_sink_config::provenance::{CommandLine, Overridden};
use mz_sink_core::ledger::Manifest;
use mz_sink_core::owner::{Hex, Origin};
use mz_sink_core::types::View;

use super::*;
use crate::state::address::same_database;
use crate::state::facts::{Configured, NamedDeadLetters};
use crate::state::named::Partition;
use crate::state::routing::Routes;

const HERE: [u8; 8] = [1; 8];
const OTHER: [u8; 8] = [2; 8];
const OWNER: Owner = Owner {
    identity: Hex([1; 16]),
    address: Hex(HERE),
};

type Edit = fn(&mut Facts);

/// Builds the baseline facts: a keyed sink that reads a query, has run on this machine, and keeps
/// its ledger and dead letters in PostgreSQL.
fn production() -> Facts {
    let mut facts = Facts {
        sink: Configured {
            id: "s".into(),
            component: Some("search".into()),
            sends_events: false,
            has_typed_values: false,
            relative_address: Some(Hex(HERE)),
            has_one_database: true,
            numbers: Some("101".into()),
            is_leased: false,
            keeps_ledger: true,
            is_served: false,
            has_store: false,
            address: Hex(HERE),
            target: Hex(HERE),
            location: Hex(HERE),
            server: Hex(HERE),
            credentials: Some(Hex([1; 2])),
            receiver: Some(Hex(HERE)),
            query: Some(Hex(HERE)),
            overrides: None,
            command_line: None,
            routes: Routes::default(),
            objects: Vec::new(),
            base_location: Hex(HERE),
            fresh_identity: Hex([2; 16]),
        },
        origin: Origin {
            environment: Some("production".into()),
            inputs: vec![["d", "public", "t"].map(String::from)],
            release: None,
        },
        views: vec!["t".into()],
        keeps_owner: false,
        changed_numbers: Vec::new(),
        changed_endpoints: Vec::new(),
        checkpoint: Stored::Missing,
        unused_checkpoint: None,
        records: vec![Record {
            sink_id: "s".into(),
            owner: Some(OWNER),
            address: Some(Hex(HERE)),
            target: Some(Hex(HERE)),
            location: Some(Hex(HERE)),
            environment: Some("production".into()),
            server: Some(Hex(HERE)),
            credentials: Some(Hex([1; 2])),
            numbers: Some("101".into()),
            component: "search".into(),
            views: Vec::from_iter(View::with_key("t", Vec::new(), &[])),
            ..Record::default()
        }],
        legacy: Record::default(),
        tagged: Vec::new(),
        ledgers: Vec::new(),
        is_legacy_ledger_of_other_sink: false,
        default_stamp: None,
        named_dead_letters: None,
        neighbors: Vec::new(),
        predecessor: None,
    };
    let mut ledger = Manifest::new(0);
    ledger.stamp = Some(facts.stamp(OWNER));
    ledger.tags.push("tag".into());
    ledger.tables.insert("t".into(), Default::default());
    facts.named_dead_letters = Some(NamedDeadLetters {
        file: None,
        stamp: ledger.stamp.clone(),
        has_unclaimed: false,
    });
    facts.ledgers.push((Partition::FIRST, ledger));
    claim(&mut facts);
    facts
}

/// Stores the checkpoint that a worker would write.
fn claim(facts: &mut Facts) {
    let decision = decide(facts);
    facts.checkpoint = Stored::Found(Claimed {
        owner: Some(decision.owner),
        environment: facts.origin.environment.clone(),
        component: facts.sink.component.clone(),
        binding: Some(decision.binding),
        routing: None,
        views: facts.views.clone(),
        has_committed: true,
        tag: Some("tag".into()),
        awaits_snapshot: false,
    });
}

fn flushed(facts: &mut Facts) {
    facts.checkpoint = Stored::Missing;
}

fn second_machine(facts: &mut Facts) {
    facts.records.clear();
}

fn staging(facts: &mut Facts) {
    facts.origin.environment = Some("staging".into());
}

fn other_key(facts: &mut Facts) {
    facts.sink.credentials = Some(Hex([2; 2]));
}

fn other_target(facts: &mut Facts) {
    facts.sink.address = Hex(OTHER);
    facts.sink.target = Hex(OTHER);
    facts.sink.relative_address = Some(Hex(OTHER));
}

/// Puts the checkpoint into the same database as the ledger and the dead letters.
fn one_database(facts: &mut Facts) {
    facts.sink.relative_address = Some(same_database());
    facts.sink.has_store = true;
    claim(facts);
}

fn port_forward(facts: &mut Facts) {
    facts.sink.address = Hex(OTHER);
}

fn ledger_elsewhere(facts: &mut Facts) {
    facts.sink.has_one_database = false;
}

fn command(facts: &mut Facts) {
    facts.keeps_owner = true;
}

/// Simulates a sink that the older release 87fa72b has moved to the partition of another checkpoint
/// address.
fn legacy_partition(facts: &mut Facts) {
    let owner = Owner {
        address: Hex(OTHER),
        ..OWNER
    };
    let mut ledger = facts.ledgers[0].1.clone();
    ledger.stamp = Some(facts.stamp(owner));
    ledger.latest += 1;
    facts.ledgers.push((Partition::of(owner), ledger));
    if let Stored::Found(claimed) = &mut facts.checkpoint {
        claimed.owner = Some(owner);
        claimed.binding = Some(Binding {
            has_own_partition: true,
            ..Binding::default()
        });
    }
}

fn record_of_other_partition(facts: &mut Facts) {
    facts.records[0].partition = Partition::of(OWNER);
}

fn record_of_retired_sink(facts: &mut Facts) {
    facts.records[0].owner.as_mut().unwrap().identity = Hex([3; 16]);
}

fn other_number(facts: &mut Facts) {
    facts.sink.numbers = Some("202".into());
}

fn other_directory(facts: &mut Facts) {
    facts.sink.relative_address = Some(Hex(OTHER));
    facts.sink.address = Hex(OTHER);
}

fn other_component(facts: &mut Facts) {
    facts.sink.component = Some("other".into());
}

fn other_schema(facts: &mut Facts) {
    facts.origin.inputs[0][1] = "staging".into();
}

fn edited_query(facts: &mut Facts) {
    facts.sink.query = Some(Hex(OTHER));
}

fn served(facts: &mut Facts) {
    facts.sink.is_served = true;
    facts.sink.has_store = true;
}

fn without_stores(facts: &mut Facts) {
    facts.ledgers = Vec::new();
    facts.named_dead_letters = None;
}

fn only_dead_letters(facts: &mut Facts) {
    facts.ledgers.clear();
    facts.named_dead_letters.as_mut().unwrap().has_unclaimed = true;
}

fn checkpoint_of_webhook(facts: &mut Facts) {
    facts.unused_checkpoint = Some(Claimed {
        component: Some("webhook".into()),
        ..Claimed::default()
    });
}

fn events(facts: &mut Facts) {
    facts.sink.sends_events = true;
    claim(facts);
}

fn edited_receiver(facts: &mut Facts) {
    facts.sink.receiver = Some(Hex(OTHER));
    facts.sink.target = Hex(OTHER);
}

fn by_flag(facts: &mut Facts) {
    facts.sink.overrides = Some(Overridden {
        receiver: Some(Hex(HERE)),
        target: Hex(HERE),
        has_sink_id: false,
    });
}

fn with_sink_id(facts: &mut Facts) {
    facts.sink.overrides.as_mut().unwrap().has_sink_id = true;
}

fn derived(facts: &mut Facts) {
    facts.sink.command_line = Some(CommandLine::Derived);
    let views = facts.views.iter().map(|view| (view.clone(), [].into()));
    facts.sink.routes.current.views = views.collect();
}

fn third_receiver(facts: &mut Facts) {
    facts.sink.receiver = Some(Hex([3; 8]));
}

fn leased(facts: &mut Facts) {
    facts.sink.is_leased = true;
}

fn other_writer(facts: &mut Facts) {
    facts.neighbors.push(Record {
        sink_id: "rival".into(),
        ..production().records.remove(0)
    });
}

fn marked(facts: &mut Facts) {
    facts.records[0].superseded_by = Some("rival".into());
}

fn other_view(facts: &mut Facts) {
    facts.views = vec!["u".into()];
}

/// Removes the facts that release 8e1675f does not record.
fn legacy(facts: &mut Facts) {
    for record in &mut facts.records {
        record.address = None;
        record.location = None;
        record.server = None;
        record.environment = None;
        record.credentials = None;
    }
    for stamp in facts
        .ledgers
        .iter_mut()
        .flat_map(|(_, ledger)| &mut ledger.stamp)
    {
        stamp.environment = None;
        stamp.component = None;
    }
    facts.named_dead_letters.as_mut().unwrap().stamp = None;
    if let Stored::Found(claimed) = &mut facts.checkpoint {
        claimed.binding = None;
    }
}

fn older_worker(facts: &mut Facts) {
    facts.checkpoint = Stored::Found(Claimed::default());
}

fn unread(facts: &mut Facts) {
    facts.checkpoint = Stored::Unread;
    facts.origin = Origin::default();
}

/// Summarises a decision as its verdict, the partitions of the ledger and the dead letters, and any
/// conflicts and warnings.
fn outcome(decision: &Decision) -> String {
    let store = |partitions: Partitions| match (partitions.own.is_own(), partitions.borrowed) {
        (false, None) => "first",
        (true, None) => "own",
        (_, Some(_)) => "copied",
    };
    let ledger = store(decision.ledger);
    let letters = store(decision.dead_letters);
    let mut words = vec![format!("{:?} {ledger} {letters}", decision.verdict)];
    words.extend(
        decision
            .conflicts
            .iter()
            .map(|conflict| format!("{conflict:?}")),
    );
    words.extend((!decision.other_writers.is_empty()).then(|| "warns of a rival".into()));
    words.extend(
        decision
            .has_new_receiver
            .then(|| "warns of the receiver".into()),
    );
    words.join(", ")
}

#[test]
fn every_start_has_one_outcome() {
    const SAME: &str = "Continues first first";
    const APART: &str = "New own own";
    const COPY: &str = "Copy copied copied";
    const REPLACED: &str = r#"New own own, Component(Some("search"))"#;
    const OVERRIDDEN: &str = "Continues first first, Receiver, warns of the receiver";
    const REDIRECTED: &str = "Continues first first, warns of the receiver";
    const OTHER_WRITER: &str = "Continues first first, warns of a rival";
    const SUPERSEDED: &str = r#"Continues first first, Superseded("rival"), warns of a rival"#;
    #[rustfmt::skip]
    let cases: &[(&str, &[Edit], &str)] = &[
        ("a restart", &[], SAME),
        ("before a connection", &[unread], SAME),
        ("another machine", &[second_machine], SAME),
        ("a rotated key", &[other_key], SAME),
        ("an older worker", &[older_worker], SAME),
        ("an older worker on another machine", &[older_worker, second_machine], SAME),
        ("a flushed target", &[flushed], SAME),
        ("a flushed target on another machine", &[flushed, second_machine], SAME),
        ("a first start", &[flushed, second_machine, without_stores], "New first first"),
        ("an upgrade", &[legacy], SAME),

        ("staging", &[flushed, staging, other_key], APART),
        ("staging with the same key", &[flushed, staging], APART),
        ("staging on another machine", &[flushed, staging, second_machine], APART),
        ("staging before production is upgraded", &[legacy, flushed, staging], APART),
        ("the same on another machine", &[legacy, flushed, staging, second_machine], APART),
        ("the same without a ledger", &[legacy, flushed, staging, second_machine, only_dead_letters], "New first own"),
        ("staging under serve", &[served, flushed, staging], APART),
        ("another account", &[flushed, other_key], APART),
        ("a copied configuration", &[flushed, other_target], "New first own, Ledger"),
        ("a move or a clone", &[other_target], COPY),
        ("a clone on another machine", &[other_target, second_machine], COPY),
        ("a clone before its original is upgraded", &[legacy, other_target], COPY),
        ("an accepted environment", &[staging], COPY),
        ("an accepted environment under serve", &[served, staging], COPY),
        ("another target under serve", &[served, flushed, other_target], SAME),
        ("a standby with another directory", &[served, second_machine, other_directory], SAME),
        ("a clone under a second serve", &[served, second_machine, other_target], COPY),
        ("an empty target under a second serve", &[served, flushed, second_machine, other_target], APART),

        ("one database at another address", &[one_database, port_forward], SAME),
        ("the same on another machine", &[one_database, port_forward, second_machine], SAME),
        ("the same after an upgrade", &[one_database, legacy, port_forward], SAME),
        ("the same without a checkpoint", &[one_database, port_forward, flushed, second_machine], SAME),
        ("the same with a ledger elsewhere", &[one_database, port_forward, ledger_elsewhere], COPY),
        ("another schema of that database", &[one_database, other_target], COPY),
        ("another environment in that database", &[one_database, port_forward, staging], COPY),
        ("a partition of a release", &[one_database, legacy_partition], "Continues own own"),
        ("the same without a checkpoint", &[one_database, legacy_partition, flushed], "Continues own own"),
        ("the same on another machine", &[one_database, legacy_partition, flushed, second_machine], "Continues own own"),
        ("a command at another address", &[other_target, command], SAME),
        ("a command that accepts an environment", &[staging, command], COPY),
        ("a record of another partition", &[record_of_other_partition], SAME),
        ("a record of a retired sink", &[flushed, record_of_retired_sink], SAME),

        ("a component with its own checkpoint", &[served, flushed, other_component], REPLACED),
        ("the same on another machine", &[served, flushed, other_component, second_machine], REPLACED),
        ("the same after an upgrade", &[served, legacy, flushed, other_component], REPLACED),
        (
            "the same with only the former checkpoint",
            &[served, flushed, second_machine, without_stores, checkpoint_of_webhook],
            r#"New first first, Component(Some("webhook"))"#,
        ),
        ("a component that admission compares", &[served, other_component], SAME),

        ("a query in another schema", &[other_schema], "Continues first first, Inputs"),
        ("the same on another machine", &[other_schema, second_machine], "Continues first first, Inputs"),
        ("an edited query", &[other_schema, edited_query], SAME),
        ("a query of a release", &[legacy, other_schema], SAME),

        ("a receiver from a flag", &[events, edited_receiver, by_flag], OVERRIDDEN),
        ("the same after an upgrade", &[events, legacy, edited_receiver, by_flag], "Continues first first, Receiver"),
        ("the same with --sink-id", &[events, edited_receiver, by_flag, with_sink_id], REDIRECTED),
        ("an edited receiver", &[events, edited_receiver], REDIRECTED),
        ("a flag that was always given", &[edited_receiver, by_flag, events], SAME),
        ("a change of that flag", &[edited_receiver, by_flag, events, third_receiver], REDIRECTED),
        (
            "another query after an upgrade",
            &[derived, edited_query],
            r#"Continues first first, CommandLine("changes source.query")"#,
        ),
        (
            "a dropped view after an upgrade",
            &[other_view, derived],
            r#"Continues first first, CommandLine("drops the view \"t\"")"#,
        ),
        ("the same command after an upgrade", &[events, derived], SAME),
        ("a flag for a keyed sink", &[edited_receiver, by_flag], SAME),

        ("another id", &[other_writer, marked], OTHER_WRITER),
        ("a leased sink that ran last", &[leased, other_writer], OTHER_WRITER),
        ("a superseded leased sink", &[leased, other_writer, marked], SUPERSEDED),
        ("leased sinks of a release", &[leased, other_writer, legacy], SUPERSEDED),
        ("a successor that was retired", &[leased, marked], r#"Continues first first, Superseded("rival")"#),
        ("another id with another number", &[leased, other_writer, other_number], SAME),
        ("another id with another key", &[leased, other_writer, other_key], SAME),
        ("another id with another view", &[leased, other_writer, other_view], SAME),
    ];
    for (case, edits, expected) in cases {
        let mut facts = production();
        edits.iter().for_each(|edit| edit(&mut facts));
        let decision = decide(&facts);
        assert_eq!(outcome(&decision), *expected, "{case}");
        let is_new = decision.owner.identity != OWNER.identity;
        assert_eq!(is_new, decision.verdict == Verdict::New, "{case}");

        // After a claim, the next start must continue with the same owner and partitions.
        if decision.conflicts.is_empty() && facts.checkpoint != Stored::Unread {
            claim(&mut facts);
            let next = decide(&facts);
            let stores =
                |decided: &Decision| (decided.owner, decided.ledger.own, decided.dead_letters.own);
            assert_eq!(stores(&next), stores(&decision), "{case}");
            assert_eq!(
                (next.verdict, next.conflicts),
                (Verdict::Continues, vec![]),
                "{case}"
            );
        }
    }
}

#[test]
fn a_conflict_allows_the_commands_that_inspect_or_resolve_it() {
    use Intent::{Read, Remove, Repair, Run, Steer};
    for (conflict, allowed) in [
        (Conflict::Component(None), &[Read, Steer][..]),
        (Conflict::Ledger, &[]),
        (Conflict::Receiver, &[Read]),
        (Conflict::Inputs, &[Read, Steer]),
        (Conflict::CommandLine(String::new()), &[Read, Steer]),
        (
            Conflict::UrlQuery(Box::default()),
            &[Read, Repair, Steer, Remove],
        ),
        (
            Conflict::Superseded("s".into()),
            &[Read, Run, Steer, Remove],
        ),
    ] {
        let mut intents = vec![Read, Run, Repair, Steer, Remove];
        intents.retain(|intent| !conflict.stops(*intent));
        assert_eq!(intents, allowed, "{conflict:?}");
    }
}
