//! Docker Hub offers no authentication, so add a secret to the webhook URL as `?token=…`.
//! <https://docs.docker.com/docker-hub/repos/manage/webhooks/>

use crate::locate::Locate::{Json, Query};
use crate::scheme::{Scheme, Token};
use crate::{Coverage, Provider, Sample};

pub(super) const PROVIDER: Provider = Provider {
    name: "docker-hub",
    title: "Docker Hub",
    docs: "https://docs.docker.com/docker-hub/repos/manage/webhooks/",
    scheme: Scheme::Token(Token::at(Query("token"))),
    ordering_key: &[Json("/repository/repo_name")],
    version: &[Json("/push_data/pushed_at")],
    resends_automatically: false,
    covers: Coverage {
        body: false,
        id: false,
        event_type: false,
        time: false,
    },
    quirks: "Requests are not signed, so add your secret to the webhook's URL as `?token=SECRET`. Anyone who knows \
             that URL can send any event.",
    samples: &[Sample {
        event: "",
        headers: &[("content-type", "application/json")],
        body: r#"{"push_data":{"tag":"latest","pushed_at":{{now}}},"repository":{"repo_name":"{{object}}"}}"#,
        object: "obj_7Yk2Nn5",
    }],
    ..super::BUILT_IN
};
