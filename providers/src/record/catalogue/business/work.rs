//! Applications for a company's own work: tasks, content, hiring, accounting and sign-in.

use super::{BY_OBJECT, KEY_WITHOUT_VERSION, path, without_version};
use crate::Locate::{Before, First, Header, If, IfPresent, Json, Lit};
use crate::locate::Condition::OneOf;
use crate::record::rule::{KEY, OBJECT, Records, at, records};

/// `added` is sent for each new parent, so it is no creation. A story is a record of its own, because its parent is
/// only named when it is added or removed. <https://github.com/Asana/openapi/blob/HEAD/defs/asana_oas.yaml>
pub(super) const ASANA: Records = records(&[KEY.part(First(&[
    If(
        &OneOf(Json("/change/field"), &["custom_fields"]),
        &Json("/change/new_value/gid"),
    ),
    path(&[Json("/change/field"), Json("/change/added_value/gid")]),
    path(&[Json("/change/field"), Json("/change/removed_value/gid")]),
    Json("/change/field"),
    Json("/parent/gid"),
]))]);

/// The fields of offers, interviews and jobs are not confirmed.
pub(super) const ASHBY: Records = records(&[
    KEY,
    at(Json("/data/offer/applicationId")),
    at(Json("/data/interviewSchedule/applicationId")),
    at(Json("/data/job/id")),
]);

/// Memberships and roles follow their user, so that the members of one organization don't wait for each other.
pub(super) const AUTH0: Records = records(&[
    KEY_WITHOUT_VERSION,
    at(Json("/data/object/id")),
    without_version(First(&[
        Json("/data/object/user/user_id"),
        Json("/data/object/member/id"),
        Json("/data/object/group/id"),
        Json("/data/object/organization/id"),
    ])),
])
.life(
    &[
        "connection.created",
        "group.created",
        "organization.created",
        "role.created",
    ],
    &[
        "connection.deleted",
        "group.deleted",
        "organization.deleted",
        "role.deleted",
    ],
);

/// A comment or a collaboration names its file or folder in `item`. That field is not confirmed.
pub(super) const BOX: Records = records(&[
    at(Json("/source/item/id")).part(Json("/source/id")),
    KEY_WITHOUT_VERSION,
]);

pub(super) const CLERK: Records = records(&[
    at(path(&[Lit("subscription"), Json("/data/subscription_id")])).on(&["subscriptionItem.*"]),
    OBJECT,
    without_version(path(&[Lit("user"), Json("/data/user/id")])),
    at(path(&[Lit("user"), Json("/data/user_id")])).part(Json("/data/group/id")),
]);

pub(super) const CLICKUP: Records = records(&[
    KEY.on(&["taskDueDateUpdated", "taskMoved", "taskPriorityUpdated"])
        .part(Json("/event")),
    KEY_WITHOUT_VERSION,
    without_version(path(&[Lit("folder"), Json("/folder_id")])),
    without_version(path(&[Lit("space"), Json("/space_id")])),
])
.life(
    &[
        "taskCreated",
        "listCreated",
        "folderCreated",
        "spaceCreated",
        "goalCreated",
    ],
    &[
        "taskDeleted",
        "listDeleted",
        "folderDeleted",
        "spaceDeleted",
        "goalDeleted",
    ],
);

/// A retry may have a new time.
pub(super) const DOCUSIGN: Records = records(&[
    KEY_WITHOUT_VERSION,
    without_version(Json("/data/uploadRequestId")),
])
.life(
    &["envelope-created", "workspace-upload-request-created"],
    &[],
);

/// The events of a comment have the same actions as those of its card. A deletion may be that of one copy of a card.
pub(super) const FAVRO: Records = records(&[KEY])
    .action(&[IfPresent("/comment", "comment"), Json("/action")])
    .life(&["created"], &[]);

/// Only newer versions of Ghost send `event`.
/// <https://github.com/TryGhost/Ghost/tree/HEAD/ghost/test/e2e-webhooks/__snapshots__>
pub(super) const GHOST: Records = records(&[
    OBJECT,
    at(path(&[
        Lit("tag"),
        First(&[Json("/tag/current/id"), Json("/tag/previous/id")]),
    ])),
])
.action(&[Json("/event")])
.life(
    &["member.added", "page.added", "post.added", "tag.added"],
    &["tag.deleted"],
);

/// An interview is a record of its own, because its deletion does not name the application.
/// <https://github.com/grnhse/greenhouse-api-docs/tree/HEAD/source/includes/webhooks>
pub(super) const GREENHOUSE: Records = records(&[
    at(path(&[
        Lit("application"),
        First(&[
            Json("/payload/offer/application_id"),
            Json("/payload/application_id"),
        ]),
    ]))
    .on(&["offer_*"]),
    at(path(&[
        Lit("job"),
        First(&[
            Json("/payload/job_id"),
            Json("/payload/job_post/job_id"),
            Json("/payload/job_interview_stage/job_id"),
        ]),
    ]))
    .on(&["job_*"]),
    at(path(&[Lit("interview"), Json("/payload/interview/id")])),
    KEY,
]);

/// Deletions are assumed to have `itemId` instead of `pulseId`.
pub(super) const MONDAY: Records =
    records(&[KEY_WITHOUT_VERSION, without_version(Json("/event/itemId"))])
        .life(&["create_pulse", "create_item"], &["delete_pulse"]);

pub(super) const NOTION: Records = records(&[
    at(path(&[Lit("page"), Json("/data/page_id")])).on(&["comment.*"]),
    OBJECT,
]);

/// The first target may be an application that all users sign in to. The order of the targets is not confirmed.
pub(super) const OKTA: Records = records(&[
    without_version(First(&[
        If(
            &OneOf(Json("/target/0/type"), &["User"]),
            &Json("/target/0/id"),
        ),
        If(
            &OneOf(Json("/target/1/type"), &["User"]),
            &Json("/target/1/id"),
        ),
        If(
            &OneOf(Json("/target/2/type"), &["User"]),
            &Json("/target/2/id"),
        ),
    ])),
    without_version(Json("/actor/id")).on(&["user.*", "policy.evaluate_sign_on"]),
    KEY_WITHOUT_VERSION,
])
.life(&["user.lifecycle.create"], &[]);

/// The ordering key of a CloudEvent lacks the entity's type. That of the older format equals the object's key.
pub(super) const QUICKBOOKS: Records = records(&[
    OBJECT,
    without_version(path(&[
        Json("/intuitaccountid"),
        First(&[
            Before(".merged", &Json("/type")),
            Before(".void", &Json("/type")),
            Before(".emailed", &Json("/type")),
        ]),
        Json("/intuitentityid"),
    ])),
    KEY_WITHOUT_VERSION,
]);

/// A document's id can be used again after its deletion.
pub(super) const SANITY: Records = BY_OBJECT
    .action(&[Header("sanity-operation")])
    .life(&["create"], &["delete"]);

pub(super) const TRELLO: Records = records(&[
    without_version(First(&[
        Json("/action/data/card/id"),
        Json("/action/data/list/id"),
    ])),
    KEY_WITHOUT_VERSION,
])
.life(&["createCard", "copyCard", "createList"], &["deleteCard"]);

/// For submissions, pages and comments, the ordering key is the form or the site. Each translation of an item has a
/// creation of its own.
pub(super) const WEBFLOW: Records = records(&[
    KEY_WITHOUT_VERSION.on(&["collection_item_*", "site_publish"]),
    at(First(&[
        Json("/payload/orderId"),
        Json("/payload/threadId"),
        Json("/payload/pageId"),
        Json("/payload/id"),
    ])),
])
.life(&["ecomm_new_order", "page_created"], &["page_deleted"]);

/// A change of a group's members follows the member. Roles have a slug instead of an id.
pub(super) const WORKOS: Records = records(&[
    OBJECT,
    at(path(&[Lit("directory_user"), Json("/data/user/id")]))
        .on(&["dsync.group.*"])
        .part(Json("/data/group/id")),
    at(path(&[
        Lit("organization_membership"),
        Json("/data/organization_membership_id"),
    ]))
    .part(Json("/data/group_id")),
    at(path(&[Lit("connection"), Json("/data/connection/id")])),
    at(path(&[
        Lit("organization_domain"),
        Json("/data/organization_domain/id"),
    ])),
    at(path(&[
        Json("/data/organization_id"),
        Json("/data/object"),
        Json("/data/slug"),
    ])),
    at(path(&[Json("/data/object"), Json("/data/slug")])),
])
.life(
    &["role.created", "organization_role.created"],
    &["role.deleted", "organization_role.deleted"],
);
