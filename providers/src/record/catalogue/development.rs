//! Code hosting, CI, deployment, incidents and other tools for developers.
//!
//! Events without an object often report separate occurrences, such as two people's approvals. Neither is a newer state
//! of the other, so their rules remove the version.

use crate::Locate::{self, Before, First, If, Join, Json, Lit};
use crate::locate::Condition::OneOf;
use crate::record::rule::{KEY, NOTHING, OBJECT, Records, at, records};

/// Builds a name in the form of [`crate::Object::key`], from a type and the first of the JSON pointers that has an id.
macro_rules! name {
    ($kind:literal, $($id:literal),+) => {
        Join("/", &[Lit($kind), First(&[$(Json($id)),+])])
    };
    ($account:literal / $kind:literal, $($id:literal),+) => {
        Join("/", &[Json($account), name!($kind, $($id),+)])
    };
}

pub(super) const RECORDS: &[(&str, Records)] = &[
    // The key is the webhook, and each event reports other transactions.
    ("alchemy", records(&[NOTHING])),
    (
        "anthropic",
        records(&[OBJECT, at(ANTHROPIC_RESOURCE).version(&[])]),
    ),
    ("assemblyai", records(&[OBJECT])),
    ("azure-devops", AZURE_DEVOPS),
    ("bitbucket-cloud", BITBUCKET_CLOUD),
    ("bitbucket-server", BITBUCKET_SERVER),
    // A job's key is its build.
    ("buildkite", records(&[OBJECT, KEY.on(&["agent.*"])])),
    (
        "cartesia",
        records(&[KEY.version(&[])]).life(&["call_started"], &[]),
    ),
    // A job's key is its workflow.
    ("circleci", records(&[at(name!("job", "/job/id")), KEY])),
    // The start and the end of an alert have the same correlation id.
    // <https://developers.cloudflare.com/notifications/reference/webhook-payload-schema/>
    (
        "cloudflare-notifications",
        records(&[at(Json("/alert_correlation_id")).version(&[])]),
    ),
    // Only an upload changes an asset's version, which its other notifications repeat.
    (
        "cloudinary",
        records(&[
            KEY.on(&["upload"]).part(Json("/resource_type")),
            KEY.version(&[]),
            at(Json("/resources/0/public_id")).version(&[]),
        ]),
    ),
    // The key is a monitor, which may alert for each host separately.
    ("datadog", records(&[KEY.version(&[])])),
    ("docker-hub", records(&[OBJECT])),
    // A call's transcript and its audio may have the same time.
    ("elevenlabs", records(&[KEY.part(Json("/type"))])),
    ("forgejo", GITEA),
    (
        "gitbook",
        records(&[NOTHING.on(&["page_feedback", "*_view"]), KEY]),
    ),
    ("gitea", GITEA),
    ("gitguardian", records(&[KEY.version(&[])])),
    ("github", GITHUB),
    ("gitlab", GITLAB),
    ("heroku", records(&[OBJECT, KEY])),
    // A new discussion comes with its first comment, and so has no object.
    (
        "huggingface",
        records(&[
            at(name!("discussion", "/discussion/id")),
            at(name!("repo", "/repo/id")).on(&["repo.*"]),
        ])
        .life(&["discussion.create"], &[]),
    ),
    ("incident-io", INCIDENT_IO),
    // A project and an issue may have the same id.
    (
        "jira",
        records(&[
            at(name!("project", "/project/id"))
                .on(&["project_*"])
                .version(&[]),
            KEY.version(&[]),
            at(Json("/worklog/issueId")).version(&[]),
        ])
        .life(&["project_created"], &["project_deleted"]),
    ),
    (
        "linear",
        records(&[
            at(name!("Issue", "/data/issueId")).on(&["Attachment.*", "Comment.*"]),
            OBJECT,
            at(name!("Issue", "/issueData/id", "/notification/issueId")),
            KEY,
        ]),
    ),
    // Without a device, the key is a whole network.
    ("meraki", records(&[at(Json("/deviceSerial")).version(&[])])),
    // The key is a stream, which reports each block twice.
    (
        "moralis",
        records(&[at(name!("/streamId" / "block", "/block/hash")).version(MORALIS_CONFIRMATION)]),
    ),
    // The events of tracks, renditions and simulcast targets have no object.
    (
        "mux",
        records(&[
            OBJECT,
            at(name!("asset", "/data/asset_id")).version(&[]),
            at(Join("/", &[Json("/object/type"), Json("/object/id")])).version(&[]),
        ]),
    ),
    (
        "netlify",
        records(&[OBJECT, at(name!("/site_id" / "deploy", "/id")).version(&[])]),
    ),
    ("openai", records(&[OBJECT, KEY])),
    (
        "pagerduty",
        records(&[
            OBJECT,
            at(name!("incident", "/event/data/incident/id")).version(&[]),
            KEY,
        ]),
    ),
    ("replicate", records(&[OBJECT])),
    ("rootly", records(&[OBJECT, KEY])),
    // Errors and issue alerts are occurrences, of which one issue may have thousands.
    // <https://docs.sentry.io/integrations/integration-platform/webhooks/comments/>
    (
        "sentry",
        records(&[
            OBJECT,
            at(name!("issue", "/data/issue_id"))
                .on(&["comment.*"])
                .part(Json("/data/comment_id")),
            at(name!("metric_alert", "/data/metric_alert/id")),
            KEY.on(&["installation.*"]),
        ])
        .life(&["installation.created"], &["installation.deleted"]),
    ),
    // A gate and an experiment may have the same name. Exposures and custom events are about neither.
    (
        "statsig",
        records(&[at(Join(
            "/",
            &[Json("/metadata/type"), Json("/metadata/name")],
        ))]),
    ),
    ("terraform", records(&[OBJECT, KEY])),
    // All stages of a run have the time of its creation.
    ("terraform-run-task", records(&[KEY.version(&[])])),
    ("travis-ci", records(&[OBJECT])),
    (
        "vercel",
        records(&[
            OBJECT,
            at(name!("deployment", "/payload/deployment/id")).version(&[]),
            KEY.on(&["project.*"]).version(&[]),
        ])
        .life(&["project.created"], &["project.removed"]),
    ),
];

const ANTHROPIC_RESOURCE: Locate = Join("/", &[Before(".", &Json("/data/type")), Json("/data/id")]);

const MORALIS_CONFIRMATION: &[Locate] = &[
    If(&OneOf(Json("/confirmed"), &["true"]), &Lit("1")),
    Lit("0"),
];

const AZURE_WORK_ITEM: Locate = name!("work_item", "/resource/revision/id", "/resource/id");

const AZURE_PROJECT: Locate = First(&[
    Json("/resourceContainers/project/id"),
    Json("/resource/project/id"),
]);

/// Records whose ids are unique only within a project or a run.
const AZURE_PROJECT_RECORD: Locate = First(&[
    name!("/resource/run/id" / "job", "/resource/job/id"),
    name!("run", "/resource/run/id"),
    name!(
        "release",
        "/resource/environment/release/id",
        "/resource/deployment/release/id",
        "/resource/release/id"
    ),
    name!("/resource/repositoryUrl" / "alert", "/resource/alertId"),
]);

const AZURE_DEVOPS: Records = records(&[
    OBJECT,
    at(First(&[
        Join(
            "/",
            &[Json("/resourceContainers/collection/id"), AZURE_WORK_ITEM],
        ),
        AZURE_WORK_ITEM,
    ]))
    .on(&["workitem.*"])
    .version(&[]),
    at(name!(
        "/resource/pullRequest/repository/id" / "pull_request",
        "/resource/pullRequest/pullRequestId"
    ))
    .version(&[]),
    KEY.on(&["git.push"]),
    at(name!(
        "repository",
        "/resource/repository/id",
        "/resource/repositoryId"
    ))
    .on(&["git.repo.*"]),
    at(name!("approval", "/resource/approval/id")).on(&["ms.vss-pipelinechecks-events.*"]),
    at(name!("endpoint", "/resource/id")).on(&["ms.vss-endpoint.*"]),
    at(Join("/", &[AZURE_PROJECT, AZURE_PROJECT_RECORD])).version(&[]),
]);

const BITBUCKET_ISSUE: Locate = name!("/repository/uuid" / "issue", "/issue/id");

/// A push of several branches has the record of the first.
const BITBUCKET_CLOUD: Records = records(&[
    at(name!(
        "/repository/uuid" / "pull_request",
        "/pullrequest/id"
    ))
    .version(&[]),
    at(BITBUCKET_ISSUE)
        .on(&["issue:created", "issue:updated"])
        .version(&[Json("/issue/updated_on")]),
    at(BITBUCKET_ISSUE),
    at(name!(
        "/repository/uuid" / "ref",
        "/push/changes/0/new/name",
        "/push/changes/0/old/name"
    )),
    at(Join(
        "/",
        &[
            Json("/commit_status/links/commit/href"),
            Json("/commit_status/key"),
        ],
    ))
    .version(&[Json("/commit_status/updated_on")]),
    KEY.on(&["repo:updated", "repo:transfer", "repo:deleted"]),
])
.life(&["issue:created"], &[]);

/// A push of several branches has the record of the first.
const BITBUCKET_SERVER: Records = records(&[
    at(name!(
        "/pullRequest/toRef/repository/id" / "pull_request",
        "/pullRequest/id"
    ))
    .version(&[]),
    at(name!("/repository/id" / "ref", "/changes/0/refId")),
    at(name!("comment", "/comment/id")),
    KEY.on(&["repo:modified"]),
]);

/// Older releases send a pull request's comments without `pull_request`. These share the lane of its issue.
const GITEA: Records = records(&[
    at(name!("pull_request", "/pull_request/id"))
        .on(&["pull_request*", "issue*"])
        .version(&[]),
    at(name!("issue", "/issue/id")),
    OBJECT,
    at(name!("workflow_job", "/workflow_job/id")).version(&[]),
    at(name!("workflow_run", "/workflow_run/id")).version(&[]),
    at(name!("release", "/release/id")),
    at(name!("package", "/package/id")),
    at(name!("/repository/id" / "wiki", "/page")),
    at(Join(
        "/",
        &[Json("/repository/id"), Json("/sha"), Json("/context")],
    ))
    .on(&["status"]),
    KEY.on(&["create", "delete", "repository"]),
])
.action(&[Json("/action")])
.life(&["opened"], &[]);

/// A comment in a pull request's conversation is an `issue_comment`, which lacks the pull request's id. Such comments
/// share a lane with each other, but not with the pull request.
const GITHUB: Records = records(&[
    at(name!("pull_request", "/pull_request/id")).on(&["pull_request_*"]),
    at(name!("issue", "/issue/id")).on(&["issue_comment.*"]),
    at(name!("discussion", "/discussion/id")).on(&["discussion_comment.*"]),
    at(name!("deployment", "/deployment/id"))
        .on(&["deployment_status.*", "deployment_protection_rule.*"]),
    OBJECT,
    at(name!("issue", "/parent_issue/id")).on(&["sub_issues.sub_issue_*"]),
    at(name!("issue", "/sub_issue/id")).on(&["sub_issues.parent_issue_*"]),
    at(name!("issue", "/blocked_issue/id")).on(&["issue_dependencies.blocked_by_*"]),
    at(name!("issue", "/blocking_issue/id")).on(&["issue_dependencies.blocking_*"]),
    at(name!("check_run", "/check_run/id")),
    at(name!("workflow_run", "/workflow_run/id")).version(&[]),
    at(name!("installation", "/installation/id")).on(&["installation_*"]),
    at(name!("team", "/team/id")),
    at(name!("sponsorship", "/sponsorship/node_id")),
    at(name!(
        "marketplace_purchase",
        "/marketplace_purchase/account/id"
    )),
    at(name!(
        "/repository/id" / "secret_scanning_alert",
        "/alert/number"
    ))
    .on(&["secret_scanning_alert_location.*"]),
    at(name!("organization", "/organization/id"))
        .on(&["organization.renamed", "organization.deleted"]),
    at(name!("wiki", "/repository/id")).on(&["gollum"]),
    at(name!("repository", "/repository/id")).on(&[
        "custom_property_values.*",
        "public",
        "security_and_analysis",
    ]),
]);

/// A task is a `work_item` in its own events, and an `issue` in those of its comments.
const GITLAB: Records = records(&[
    at(name!("merge_request", "/merge_request/id")).on(&["note*", "emoji*"]),
    at(name!("issue", "/issue/id", "/work_item/id")).on(&["note*", "emoji*"]),
    at(name!("issue", "/object_attributes/id")).on(&["work_item*"]),
    OBJECT,
    // System hooks, as in <https://github.com/go-playground/webhooks/tree/HEAD/testdata/gitlab>
    at(name!("/project_id" / "member", "/user_id")).on(&["*_team"]),
    at(name!("project", "/project_id")).on(&["project_*"]),
    at(name!("group", "/group_id")).on(&["group_*", "subgroup_*"]),
    at(name!("user", "/user_id")).on(&["user_create", "user_rename", "user_destroy"]),
    at(name!("key", "/id")).on(&["key_*"]),
])
.life(
    &[
        "work_item.open",
        "project_create",
        "group_create",
        "user_create",
        "key_create",
    ],
    &[],
);

/// The actions and follow-ups of a private incident do not name it.
/// <https://github.com/incident-io/sdk-go/blob/HEAD/openapi3.json>
const INCIDENT_IO: Records = records(&[
    OBJECT,
    at(name!(
        "incident",
        "/public_incident.incident_status_updated_v2/incident/id",
        "/public_incident.action_created_v1/incident_id",
        "/public_incident.action_updated_v1/incident_id",
        "/public_incident.follow_up_created_v1/incident_id",
        "/public_incident.follow_up_created_v2/incident_id",
        "/public_incident.follow_up_updated_v1/incident_id",
        "/public_incident.follow_up_updated_v2/incident_id",
        "/private_incident.membership_granted_v1/incident_id",
        "/private_incident.membership_revoked_v1/incident_id"
    )),
    at(name!(
        "alert",
        "/public_alert.alert_created_v1/id",
        "/public_alert.alert_resolved_v1/id",
        "/private_alert.alert_created_v1/id",
        "/private_alert.alert_resolved_v1/id"
    )),
    at(name!(
        "schedule",
        "/schedule.created_v1/id",
        "/schedule.updated_v1/id",
        "/schedule.deleted_v1/id"
    )),
])
.life(
    &["*.alert_created_v1", "schedule.created_v1"],
    &["schedule.deleted_v1"],
);
