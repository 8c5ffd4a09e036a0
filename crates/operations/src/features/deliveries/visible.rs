//! Keeps a caller who is confined to a tenant away from the deliveries of others.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use hookgate_store::sql::scope::is_delivery_of;
use http::request::Parts;
use uuid::Uuid;

use super::{DeliveryId, NO_DELIVERY};
use crate::api::openapi::{Description, Reads};
use crate::api::{ApiError, Caller, Operator, Path};

/// The delivery's id in the path of a route that is open to tenants. For a confined caller, every id but those of their
/// deliveries in Postgres is unknown, so the archive is never searched for them.
#[derive(Debug)]
pub(crate) struct Visible(pub(crate) Uuid);

impl FromRequestParts<Arc<Operator>> for Visible {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, operator: &Arc<Operator>) -> Result<Self, ApiError> {
        let Path(DeliveryId(id)) = Path::from_request_parts(parts, operator).await?;
        if let Some(tenant) = Caller::from_request_parts(parts, operator).await?.tenant
            && !is_delivery_of(&mut *operator.read().await?, id, &tenant).await?
        {
            return Err(NO_DELIVERY);
        }
        Ok(Self(id))
    }
}

impl Reads for Visible {
    fn describe(route: &mut Description<'_>) {
        <Path<DeliveryId> as Reads>::describe(route);
    }
}
