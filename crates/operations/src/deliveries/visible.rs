//! An extractor for a delivery id in the URL path. It prevents a tenant's token from accessing other tenants'
//! deliveries.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use hookgate_api::openapi::{DescribeRequest, Description};
use hookgate_api::{ApiError, Caller, Operator, Path};
use hookgate_receive::routing::stored_keys;
use hookgate_store::sql::requests::tenants;
use http::request::Parts;
use uuid::Uuid;

use super::{DeliveryId, NO_DELIVERY};

/// The delivery's id in the path of a route that is open to tenants. For a confined caller, every id but those of their
/// deliveries in Postgres is unknown, so the archive is never searched for them.
#[derive(Debug)]
pub(crate) struct VisibleDelivery(pub(crate) Uuid);

impl FromRequestParts<Arc<Operator>> for VisibleDelivery {
    type Rejection = ApiError;

    async fn from_request_parts(
        parts: &mut Parts,
        operator: &Arc<Operator>,
    ) -> Result<Self, ApiError> {
        let Path(DeliveryId(id)) = Path::from_request_parts(parts, operator).await?;
        let Some(tenant) = Caller::from_request_parts(parts, operator).await?.tenant else {
            return Ok(Self(id));
        };
        if tenants::are_read(&mut *operator.read().await?).await? {
            stored_keys::read(&operator.pool, &operator.data_keys, &[id]).await?;
        }
        if tenants::filter_deliveries(&mut *operator.read().await?, &[id], &tenant)
            .await?
            .is_empty()
        {
            return Err(NO_DELIVERY);
        }
        Ok(Self(id))
    }
}

impl DescribeRequest for VisibleDelivery {
    fn describe(route: &mut Description<'_>) {
        <Path<DeliveryId> as DescribeRequest>::describe(route);
    }
}
