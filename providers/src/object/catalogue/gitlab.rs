//! GitLab's objects: <https://docs.gitlab.com/user/project/integrations/webhook_events/>

use crate::Locate::{self, If, Join, Json, Lit};
use crate::locate::Condition::{IsNot, OneOf};
use crate::object::rule::{Rule, Statuses, object};

const PROJECT: &[Locate] = &[Json("/project/id"), Json("/project_id")];
const ATTRIBUTES: Rule =
    Rule::new(Json("/object_kind"), Json("/object_attributes/id")).state("/object_attributes");

/// A job that has not started can move between the statuses of the second group in either direction. A retry of an earlier
/// job also sets it back to `created`, but it then leaves that status again:
/// <https://github.com/gitlabhq/gitlabhq/blob/00726ccc3c50/app/models/commit_status.rb>
const JOB_STATUSES: Statuses = &[
    &["created"],
    &[
        "manual",
        "scheduled",
        "skipped",
        "waiting_for_resource",
        "preparing",
        "pending",
        "blocked",
    ],
    &["running"],
    &["canceling"],
    &["success", "failed", "canceled"],
];

pub(super) const RULES: &[Rule] = &[
    // Retrying a job makes a finished pipeline run again, so an unfinished state may be the newer one. It has no version.
    ATTRIBUTES.on(&["pipeline"]).version(&[If(
        &OneOf(
            Json("/object_attributes/status"),
            &["success", "failed", "canceled"],
        ),
        &Json("/object_attributes/finished_at"),
    )]),
    // A retried job has a new id.
    object("build", "/build_id")
        .on(&["build"])
        .child()
        .latest_of(&[
            Json("/build_finished_at"),
            // A `pending` event that is sent late may already have the time of the start.
            If(
                &IsNot(Json("/build_status"), "pending"),
                &Json("/build_started_at"),
            ),
            Json("/build_created_at"),
        ])
        .statuses(Json("/build_status"), JOB_STATUSES),
    object("deployment", "/deployment_id")
        .on(&["deployment"])
        .child()
        .version(&[Json("/status_changed_at")])
        .statuses(Json("/status"), JOB_STATUSES),
    object("ref", "/ref")
        .on(&["push", "tag_push"])
        .account(PROJECT),
    object("release", "/id").on(&["release"]).child(),
    ATTRIBUTES
        .on(&["wiki_page*"])
        .id(Join(
            ":",
            &[Json("/project/id"), Json("/object_attributes/slug")],
        ))
        .child(),
    Rule::new(
        Lit("member"),
        Join(":", &[Json("/group_id"), Json("/user_id")]),
    )
    .on(&[
        "user_add_to_group",
        "user_update_for_group",
        "user_remove_from_group",
    ])
    .version(&[Json("/updated_at")]),
    ATTRIBUTES.life(&["*.open", "*.create"], &[]),
];
