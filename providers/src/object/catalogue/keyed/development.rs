//! Code hosting, deployment, incidents and other tools for developers.

use super::Table;
use crate::Locate::{self, Before, First, IfPresent, Json, Lit};
use crate::object::catalogue::others::GITEA;
use crate::object::rule::{Rule, object, typed};

/// Each Jira site numbers its own objects, and an app receives the events of many sites.
const JIRA_SITE: &[Locate] = &[Before(
    "/rest/",
    &First(&[
        Json("/issue/self"),
        Json("/project/self"),
        Json("/comment/self"),
    ]),
)];

/// Only incidents from public monitoring have this field.
const GITGUARDIAN_TYPE: Locate = First(&[
    IfPresent("/incident/declarative_secret_status", "public_incident"),
    Lit("incident"),
]);

pub(super) const RULES: Table = &[
    // <https://github.com/anthropics/anthropic-sdk-typescript/blob/HEAD/src/resources/beta/webhooks.ts>
    (
        "anthropic",
        &[typed(Before(".", &Json("/data/type")), "/data/id")
            .on(&[
                "agent.*",
                "deployment.*",
                "deployment_run.*",
                "environment.*",
                "memory_store.*",
                "session.*",
                "vault.*",
                "vault_credential.*",
            ])
            .except(&[
                "session.thread_*",
                "session.outcome_*",
                "session.budget_reached",
                "vault_credential.refresh_failed",
            ])
            .unless(&[Json("/data/session_thread_id")])
            .life(&["*.created"], &["*.deleted"])],
    ),
    // <https://github.com/auth0/node-auth0/blob/HEAD/src/management/api/types/types.ts>
    (
        "auth0",
        &[object("user", "/data/object/user_id")
            .on(&["user.created", "user.updated", "user.deleted"])
            .account(&[Json("/a0tenant")])
            .changed_at(&[Json("/data/object/updated_at")])
            .life(&["*.created"], &["*.deleted"])],
    ),
    // A work item's field `System.History` has a comment, which the next revision does not repeat.
    // <https://github.com/MicrosoftDocs/azure-devops-docs/blob/0474963194df/docs/service-hooks/events.md>
    (
        "azure-devops",
        &[
            object("pull_request", "/resource/pullRequestId")
                .on(&[
                    "git.pullrequest.created",
                    "git.pullrequest.updated",
                    "git.pullrequest.merged",
                ])
                .account(&[Json("/resource/repository/id")])
                .life(&["*.created"], &[]),
            object("work_item", "/resource/revision/id")
                .on(&["workitem.updated"])
                .unless(&[IfPresent("/resource/fields/System.History", "comment")])
                .account(&[Json("/resourceContainers/collection/id")]),
            object("work_item", "/resource/id")
                .on(&["workitem.created", "workitem.deleted", "workitem.restored"])
                .account(&[Json("/resourceContainers/collection/id")])
                .life(&["*.created"], &[]),
        ],
    ),
    // A third party's captures: <https://github.com/hookdeck/webhook-samples/tree/HEAD/providers/bitbucket>
    (
        "bitbucket-cloud",
        &[
            object("pull_request", "/pullrequest/id")
                .on(&[
                    "pullrequest:created",
                    "pullrequest:updated",
                    "pullrequest:fulfilled",
                    "pullrequest:rejected",
                ])
                .account(&[Json("/repository/uuid")])
                .life(&["pullrequest:created"], &[]),
            object("comment", "/comment/id")
                .on(&[
                    "pullrequest:comment_created",
                    "pullrequest:comment_updated",
                    "pullrequest:comment_deleted",
                ])
                .account(&[Json("/repository/uuid")])
                .version(&[Json("/comment/updated_on")])
                .life(&["*_created"], &["*_deleted"])
                .child(),
        ],
    ),
    // A third party's test payloads: <https://github.com/go-playground/webhooks/tree/HEAD/testdata/bitbucket-server>
    (
        "bitbucket-server",
        &[
            object("pull_request", "/pullRequest/id")
                .on(&[
                    "pr:opened",
                    "pr:modified",
                    "pr:from_ref_updated",
                    "pr:merged",
                    "pr:declined",
                    "pr:deleted",
                ])
                .account(&[Json("/pullRequest/toRef/repository/id")])
                .life(&["pr:opened"], &["pr:deleted"]),
            object("comment", "/comment/id")
                .on(&["pr:comment:*"])
                .life(&["*:added"], &["*:deleted"])
                .child(),
        ],
    ),
    // <https://github.com/docker/docs/blob/1f5a69249844/content/manuals/docker-hub/repos/manage/webhooks.md>
    (
        "docker-hub",
        &[object("tag", "/push_data/tag")
            .account(&[Json("/repository/repo_name")])
            .child()],
    ),
    // Forgejo is a fork of Gitea, and has the same ordering keys. The event types are from a copy of its source:
    // <https://github.com/DennisRasey/forgejo/blob/43266cb27cae/modules/webhook/type.go>
    ("forgejo", GITEA),
    // Incidents from public monitoring have their own API, so they may have the same ids as internal ones.
    // <https://docs.gitguardian.com/platform/configure-alerting/notifiers-integrations/custom-webhook>
    (
        "gitguardian",
        &[typed(GITGUARDIAN_TYPE, "/incident/id")
            .on(&[
                "*incident_triggered",
                "*incident_assigned",
                "*incident_resolved",
                "*incident_ignored",
                "*incident_reopened",
            ])
            .life(&["*incident_triggered"], &[])],
    ),
    // Dynos are left out, because `dyno.destroy` also reports a crash.
    // <https://devcenter.heroku.com/articles/webhook-events>
    // A third party's schema: <https://github.com/api-evangelist/heroku/blob/main/openapi/heroku-app-webhooks-asyncapi.yml>
    (
        "heroku",
        &[typed(Json("/resource"), "/data/id")
            .on(&[
                "addon.*",
                "addon-attachment.*",
                "app.*",
                "build.*",
                "collaborator.*",
                "domain.*",
                "formation.*",
                "release.*",
                "sni-endpoint.*",
            ])
            .life(&["*.create"], &["*.destroy"])],
    ),
    // <https://github.com/huggingface/huggingface_hub/blob/HEAD/src/huggingface_hub/_webhooks_payload.py>
    (
        "huggingface",
        &[
            object("repo", "/repo/id")
                .on(&["repo.create", "repo.update", "repo.delete"])
                .life(&["*.create"], &["*.delete"]),
            object("comment", "/comment/id")
                .on(&["discussion.comment.*"])
                .child(),
            object("discussion", "/discussion/id")
                .on(&[
                    "discussion.create",
                    "discussion.update",
                    "discussion.delete",
                ])
                .unless(&[Json("/comment/id")])
                .life(&["*.create"], &["*.delete"])
                .child(),
        ],
    ),
    // A status update has a message of its own. <https://github.com/incident-io/sdk-go/blob/HEAD/openapi3.json>
    (
        "incident-io",
        &[Rule::new(
            Lit("incident"),
            First(&[
                Json("/public_incident.incident_created_v2/id"),
                Json("/public_incident.incident_updated_v2/id"),
                Json("/private_incident.incident_created_v2/id"),
                Json("/private_incident.incident_updated_v2/id"),
            ]),
        )
        .life(&["*_created_v2"], &[])],
    ),
    // A third party's types: <https://mrrefactoring.github.io/jira.js/api/modules/webhooks.html>
    (
        "jira",
        &[
            object("issue", "/issue/id")
                .on(&[
                    "jira:issue_created",
                    "jira:issue_updated",
                    "jira:issue_deleted",
                ])
                .account(JIRA_SITE)
                .unless(&[Json("/comment/id")])
                .life(&["*_created"], &["*_deleted"]),
            object("comment", "/comment/id")
                .on(&["comment_created", "comment_updated", "comment_deleted"])
                .account(JIRA_SITE)
                .life(&["*_created"], &["*_deleted"])
                .child(),
            object("project", "/project/id")
                .on(&["project_created", "project_updated", "project_deleted"])
                .account(JIRA_SITE)
                .life(&["*_created"], &["*_deleted"]),
        ],
    ),
    // Locking, restoring and approving a deploy are separate actions. Without its header, the event type is the
    // deploy's state. The names of the event types are unverified, except for `deploy_created`.
    // <https://docs.netlify.com/site-deploys/deploy-notifications/>
    (
        "netlify",
        &[object("deploy", "/id")
            .on(&[
                "deploy_building",
                "deploy_created",
                "deploy_failed",
                "building",
                "ready",
                "error",
            ])
            .account(&[Json("/site_id")])],
    ),
    // <https://docs.rootly.com/configuration/event-payloads>
    (
        "rootly",
        &[
            object("incident", "/data/id")
                .on(&["incident.*"])
                .life(&["*.created"], &["*.deleted"]),
            object("alert", "/data/id")
                .on(&["alert.*"])
                .life(&["*.created"], &["*.deleted"]),
        ],
    ),
    // <https://developer.hashicorp.com/terraform/cloud-docs/api-docs/notification-configurations>
    (
        "terraform",
        &[object("run", "/run_id")
            .on(&["run:*"])
            .life(&["run:created"], &[])],
    ),
    // <https://github.com/travis-ci/travis-tasks/blob/04c5b8bd107c/lib/travis/addons/webhook/task.rb>
    (
        "travis-ci",
        &[object("build", "/id").latest_of(&[Json("/finished_at"), Json("/started_at")])],
    ),
    // <https://vercel.com/docs/webhooks/webhooks-api>
    // <https://github.com/vercel/sdk/blob/HEAD/src/models/createwebhookop.ts>
    (
        "vercel",
        &[object("deployment", "/payload/deployment/id")
            .on(&[
                "deployment.created",
                "deployment.ready",
                "deployment.succeeded",
                "deployment.error",
                "deployment.canceled",
            ])
            .life(&["*.created"], &[])],
    ),
];
