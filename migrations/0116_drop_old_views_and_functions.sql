-- Why: migrations 0091 to 0093 kept these views and functions for gateways that are now below the minimum version.
-- Locks taken: access exclusive on the views, which no gateway uses. None on tables.
-- Safe with the previous release: yes. It uses `config_revisions` and the functions of migration 0093 instead.

set local lock_timeout = '2s';

drop view hookgate.former_selections, hookgate.readings, hookgate.treatments;

drop function hookgate.copy_holds, hookgate.widen_holds, hookgate.claim_request, hookgate.first_headers;
