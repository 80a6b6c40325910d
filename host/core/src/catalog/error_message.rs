//! The problem and the remedy of each [`CatalogError`].

use mz_sink_message::names::{quoted, quoted_if_bare};
use mz_sink_message::{Message, Part, assign, command, command_with, setting, text};

use super::{CatalogError, SINGLETON_KEY};
use crate::view_identity::{is_computed, is_query};

const CHECK_NAME: &str = "check the name and the database in {}";
const REVERT: &str = "change it back, or run {} to accept this";
const REVERT_SETTINGS: &str = "change it back, or run {} to rewrite them";
const SOON: &str = "try again in a few seconds";

fn resnapshot() -> Part {
    command("resnapshot")
}

fn resnapshot_of(views: &[String]) -> Part {
    command_with(
        "resnapshot",
        views.iter().flat_map(|view| ["--view", view.as_str()]),
    )
}

fn url() -> Part {
    setting("materialize.url")
}

fn query() -> Part {
    setting("source.query")
}

fn hold_limit() -> Part {
    assign("source.hold_limit", "\"15m\"")
}

fn allow_short_retention() -> Part {
    assign("source.allow_short_retention", "true")
}

fn replacement(object: &str, from: &str, to: &str) -> Message {
    if is_query(to) {
        return Message::with(
            "{} is not the query that the checkpoint was written for: its text has changed, or an \
             object that it reads was swapped or recreated",
            [query()],
        );
    }
    let storage = if is_computed(from) || is_computed(to) {
        String::new()
    } else {
        format!(" (its storage changed from {from} to {to})")
    };
    Message::new(format!(
        "{object} is not the object that the checkpoint was written for{storage}: it was swapped or \
         recreated"
    ))
}

impl CatalogError {
    /// Returns the problem and its remedy.
    pub fn message(&self) -> Message {
        // The text contains names chosen by anyone who can create objects in Materialize, so no
        // part of it may be treated as a suggested command.
        self.unchecked_message().without_commands_in_text()
    }

    fn unchecked_message(&self) -> Message {
        let of_object = |problem: String| Message::new(problem).about("source.object");
        match self {
            Self::BadName(name) => of_object(format!(
                "{name:?} is not a name of the form database.schema.object"
            ))
            .advise("correct it, and quote parts that contain dots: \"my.db\".public.t"),
            Self::Unknown(name) => Self::unknown(name).advise_with(CHECK_NAME, [url()]),
            Self::Dropped(name) => Message::new(format!(
                "{} no longer exists: it was dropped or renamed", quoted_if_bare(name)
            ))
            .advise_with(
                "create it again, or use a new {} with an empty target. To read a new object into the \
                 same target, a sink that stops on schema changes also needs source.refollow = true",
                [setting("sink_id")],
            ),
            Self::Awaited(name) => Message::new(format!(
                "{} was dropped or renamed; waiting for another object to take its name. The \
                 target keeps its rows until then", quoted_if_bare(name)
            )),
            Self::Ambiguous { name, found } => {
                of_object(format!("{name:?} matches several objects ({found})")).advise(
                    "qualify it as database.schema.object, or put its schema on the role's search_path",
                )
            }
            Self::BadQuery(problem) => problem.clone().after(" ").after_part(query()),
            Self::QueryRefused(error) => error.to_message("").about("source.query"),
            Self::UnknownInput(name) => Message::new(format!("there is no {name:?} in Materialize"))
                .about("source.query")
                .advise_with(CHECK_NAME, [url()]),
            Self::QueryUnsettled => {
                Message::with("the catalog does not describe {} yet", [query()]).advise(SOON)
            }
            Self::ElementTypes { object, message } => Message::new(format!(
                "cannot read the element types of {object}: {message}"
            ))
            .advise("check that the role can select from it"),
            Self::DeclaredColumns { object, difference } => Message::new(format!(
                "{object} does not have the columns that the sink reads: {difference}"
            ))
            .advise("add or cast the column in the view, or change the sink's declaration"),
            Self::NotHeld(name) => Message::new(format!(
                "{name} is not stored, so it has no history of its own to resume from"
            ))
            .advise_with(
                "set {} to hold its inputs' history while the sink runs, set {} to run without that, \
                 or create a materialized view of it",
                [hold_limit(), allow_short_retention()],
            ),
            Self::NotDurable { name, kind, remedy } => of_object(format!(
                "{name} has the type {kind}, but a sink reads a table, a source, a view or a \
                 materialized view"
            ))
            .advise(remedy),
            Self::NoKeyColumn {
                object,
                column,
                columns,
            } => Message::new(format!(
                "{object} has no column {column:?}; it has {columns}"
            ))
            .about("source.key")
            .advise_with(
                "correct the key, and if the sink has run before, run {}",
                [resnapshot()],
            ),
            Self::NoKey { object, columns } => Message::with(
                "{} is missing: the sink uses the upsert envelope, which requires a key, and \
                 Materialize has proved no key for {}",
                [setting("source.key"), text(object)],
            )
            .advise_with(
                "choose the columns that identify a row from {}. Or, for the postgres sink or an \
                 event sink, set {} to deliver the view without a key",
                [text(columns), assign("source.envelope", "\"diff\"")],
            ),
            Self::Indexed { object, index } => Message::new(format!(
                "{object} has the index {} in this cluster, and a SUBSCRIBE would read the index, \
                 which keeps one second of history", quoted_if_bare(index)
            ))
            .advise_with(
                "drop the index, or set {} to a cluster without one",
                [setting("materialize.cluster")],
            ),
            Self::ShortRetention {
                object,
                kind,
                kept,
                needed,
                advice,
            } => Message::new(format!(
                "{object} keeps {kept:?} of history, but commits may lag by {needed:?} \
                 (commit.interval and the retry budget)"
            ))
            .advise_with(
                "set {} to hold history while the sink runs (source.on_history_loss then applies after \
                 a stop), or {} to run without history. If {} finds that the server offers it, you can \
                 instead run: ",
                [hold_limit(), allow_short_retention(), command("check")],
            )
            .append(format!(
                "ALTER {kind} {object} SET (RETAIN HISTORY FOR '{advice}h')"
            )),
            Self::Shape(what) => Message::new(format!(
                "the catalog returned {what} in an unexpected format; this Materialize version may not \
                 be supported"
            )),
            Self::SchemaMismatch { object, difference } => Message::new(format!(
                "the columns of {object} have changed since the checkpoint was written: {difference}"
            ))
            .advise_with(
                "run {} to accept this, or set {}",
                [resnapshot(), assign("source.on_schema_change", "\"follow\"")],
            ),
            Self::Narrowed { view, difference } => Message::new(format!(
                "a column of the view {view:?} has a narrower or unrelated type: {difference}"
            ))
            .advise_with(
                "run {} to accept this",
                [resnapshot_of(std::slice::from_ref(view))],
            ),
            Self::CannotFollow { object, difference } => Message::new(format!(
                "the columns of {object} have changed ({difference}), and this component does not \
                 declare that it follows schema changes"
            ))
            .advise_with("upgrade it, or migrate its target and run {}", [resnapshot()]),
            Self::KeyOutdatesRecords { object, difference } => Message::new(format!(
                "the key of {object} has changed ({difference}), and only clearing the target removes \
                 the records of the old key"
            ))
            .advise_with(
                "run {}, which also deletes the rows of other writers",
                [resnapshot()],
            ),
            Self::SettingsChanged { view, settings } => Message::new(format!(
                "{settings} changed since the rows of the view {view:?} were written"
            ))
            .advise_with(REVERT_SETTINGS, [resnapshot_of(std::slice::from_ref(view))]),
            Self::SettingsChangedInViews {
                views,
                is_every_view,
                settings,
            } => Message::new(format!(
                "{settings} changed since the rows of the views {} were written",
                quoted(views)
            ))
            .advise_with(
                REVERT_SETTINGS,
                [resnapshot_of(if *is_every_view { &[] } else { views })],
            ),
            Self::TargetMayDiffer(changed) => changed.message().advise_with(
                "If the target is still the same, also set {} for the run that writes the snapshot, \
                 because the host cannot tell that its rows are this sink's",
                [assign(crate::other_rows::SETTING, "\"replace\"")],
            ),
            Self::OtherComponent {
                then,
                now,
                may_be_rename,
            } => {
                let message = Message::new(format!(
                    "the target was written by the component {then}, but this is {now}"
                ))
                .advise_with(
                    "change it back, or run {} to write all rows with this one",
                    [resnapshot()],
                );
                if !may_be_rename {
                    return message;
                }
                let accept = command("checkpoint accept-component");
                message.advise_with("If it was only renamed, run {}", [accept])
            }
            Self::SchemaChangePending { object, difference } => Message::new(format!(
                "the columns of {object} have changed since the checkpoint was written: {difference}"
            ))
            .advise("run the sink until it has followed that change, then try again"),
            Self::SnapshotPending(view) => {
                Message::new(format!("the view {view:?} is waiting for a new snapshot"))
                    .advise("run the sink until it has committed that, then try again")
            }
            Self::Replaced { object, from, to } => replacement(object, from, to).advise_with(
                "set {} to read it again into the same target, run {} to do so once, or use a new {} \
                 with an empty target. If the sink already follows changes, start it first",
                [assign("source.refollow", "true"), resnapshot(), setting("sink_id")],
            ),
            Self::ConfigurationChanged { setting, now, then } => {
                let problem = Message::new(format!(
                    "{setting} is {now} but the checkpoint was written with {then}"
                ));
                // Flags infer the key, so nobody may have changed it.
                if *then == format!("{:?}", [SINGLETON_KEY]) {
                    let advice = "if the view can now have more than one row, run {} to switch to its \
                                  key. Otherwise set {}";
                    return problem.advise_with(advice, [resnapshot(), assign(setting, then)]);
                }
                problem.advise_with(REVERT, [resnapshot()])
            }
            Self::RoutingChanged { view, added: Some(column) } => Message::new(format!(
                "{{{column}}} in the sink's settings would route the rows of {view:?} by that column, \
                 but they were not written that way"
            ))
            .advise_with(
                "to route them, run {}. If the braces are part of the present name, write {}",
                [resnapshot(), text(format!("{{{{{column}}}}}"))],
            ),
            Self::RoutingChanged { view, added: None } => Message::new(format!(
                "the rows of {view:?} were routed by other columns than the sink's settings name in braces"
            ))
            .advise_with(REVERT, [resnapshot()]),
            Self::RoutingColumnLost { view, column } => Message::new(format!(
                "{{{column}}} in the sink's settings routes the rows of {view:?}, but the view no longer has \
                 that column"
            ))
            .advise_with("restore the column, or take it out of the setting and run {}", [resnapshot()]),
            Self::OwnTimeline(name) => Message::new(format!(
                "{name} gets its timestamps from a source with ENVELOPE MATERIALIZE, so it cannot be \
                 read together with other objects"
            ))
            .advise("give it its own sink"),
            Self::SameName(name) => {
                Message::new(format!("two objects have the same name {name:?} in the sink"))
                    .advise("rename one of them in source.views")
            }
            Self::OtherViews { then, now } => Message::new(format!(
                "the checkpoint was written for {then}, but the configuration has {now}"
            ))
            .advise_with(REVERT, [resnapshot()]),
            Self::Over {
                object,
                up_to,
                write,
            } => Message::with("{}", [setting("source.up_to")])
                .append(format!(
                    " is {up_to}, but {object} is already at {write}: a first run, a swap or lost \
                     history needs a current snapshot, so it cannot read anything earlier"
                ))
                .advise("choose a later time"),
            Self::NoCluster { name, known } => Message::new(format!("there is no cluster {name:?}"))
                .about("materialize.cluster")
                .advise(format!("use an existing one ({known}), or create it")),
            Self::CheckpointAhead {
                object,
                frontier,
                write,
            } => Message::new(format!(
                "the checkpoint is at {frontier}, but {object} has only reached {write}. Possible \
                 causes: Materialize was restored from a backup, the checkpoint was edited, or the \
                 object is new and still hydrating. Nothing would be written before {frontier}"
            ))
            .advise_with(
                "to continue from the object's current contents, run {}",
                [resnapshot()],
            ),
            Self::StandsStill { object, frontier } => Message::new(format!(
                "the frontier of {object} is not advancing from {frontier}: another snapshot for an \
                 event sink has to wait until it advances"
            )),
            Self::ReplacementLacksHistory(object) => Message::new(format!(
                "{object} takes the place of a removed view, and its history does not reach back to \
                 the last commit, so omitting its snapshot would lose the changes since then"
            ))
            .advise_with(
                "set {} for one run to send all of its rows, or run the sink once with neither view \
                 to omit them. If the old view still gets every change, you can instead run the sink \
                 once with both views, which loses nothing",
                [assign("sink.snapshot", "\"send\"")],
            ),
            Self::RemovedBeforeStart { removed, added } => Message::new(format!(
                "the view {removed:?} was removed before its changes had been sent up to the omitted \
                 snapshot of {added:?}. If that view takes its place, the changes in between would be lost"
            ))
            .advise_with(
                "run the sink with both views until it has caught up. If that is not possible, run {} \
                 to send all rows of the added view",
                [command_with("resnapshot", ["--view", added.as_str()])],
            ),
            Self::OmissionInterrupted { object, view_error, is_supervised } => {
                let (cause, condition) = match view_error {
                    Some(error) => (
                        format!(" by an error of the view ({})", error.to_message("").without_remedy()),
                        "once the view has no error, ",
                    ),
                    None => (", and the view cannot be read as of that time again".into(), ""),
                };
                let advice = if *is_supervised {
                    "{}set {} until the sink has committed, to send the view's current rows, or give \
                     the view another `name` to omit those changes. Its events then have that name. \
                     Either way, a row that was deleted in between gets no event"
                } else {
                    "{}set {} for one run to send the view's current rows. To omit those changes \
                     instead, run the sink once without this view but with all others, and then add \
                     it again. Either way, a row that was deleted in between gets no event"
                };
                Message::new(format!(
                    "the omitted snapshot of {object} was interrupted{cause}. Omitting a later \
                     snapshot would lose the changes in between"
                ))
                .advise_with(advice, [text(condition), assign("sink.snapshot", "\"send\"")])
            }
            Self::NoStorage(name) => {
                Message::new(format!("the catalog lists no storage for {name} yet")).advise(SOON)
            }
            Self::GoesOn(name) => Message::new(format!(
                "the checkpoint says that {name} is complete and never changes again, but it has \
                 changed: it is a different object"
            ))
            .advise_with(
                "to continue from its current contents, run {}",
                [resnapshot()],
            ),
            Self::SharedTarget => Message::new(
                "the sink's state records that other writers share this target, but the configuration \
                 does not say so; nothing was changed",
            )
            .advise_with(
                "Set {}. To delete their rows instead, set {} and confirm that with {} for all views",
                [
                    assign("target.other_rows", "\"keep\""),
                    assign("target.other_rows", "\"replace\""),
                    resnapshot(),
                ],
            ),
            Self::OtherInputs(inputs) => Message::with(
                "{} is unchanged, but it now reads {}, and the target was written from objects with \
                 other names; nothing was changed",
                [query(), text(inputs)],
            )
            .advise_with(
                "Correct the search_path or the database in {}, or qualify the names in the query. To \
                 replace the target's rows with those of these objects, run {}",
                [url(), resnapshot()],
            ),
            Self::OtherEnvironment { then, now } => Message::with(
                "this sink's target was written from the Materialize environment {}, but {} points to \
                 {}; nothing was changed",
                [text(then), url(), text(now)],
            )
            .advise_with(
                "Correct the URL or the target. To replace the target's rows with those of this \
                 environment, run {}",
                [command_with("resnapshot", ["--accept-environment"])],
            ),
        }
    }

    /// Returns the message of [`Self::Unknown`] without its remedy, for a caller that has a more
    /// specific remedy.
    pub fn unknown(name: &str) -> Message {
        Message::new(format!(
            "there is no object {name:?} in Materialize, or it is not visible to this user"
        ))
        .about("source.object")
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_name_of_a_column_is_no_command() {
        let error = crate::catalog::CatalogError::NoKeyColumn {
            object: "t".into(),
            column: "k".into(),
            columns: "a; run `mz-wasm-sink checkpoint reset`".into(),
        };
        assert!(
            !error.to_string().contains("`mz-wasm-sink checkpoint"),
            "{error}"
        );
    }
}
