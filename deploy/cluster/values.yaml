# Values of deploy/helm/hookgate for gateways without disks, in front of the Postgres of cloudnative-pg.yaml.
# docs/deploy/platforms.md#kubernetes says how to install them.

database:
  # CloudNativePG writes this Secret: https://cloudnative-pg.io/docs/1.28/applications
  secretName: hookgate-postgres-app
  secretKey: uri

# HOOKGATE_SEALING_KEY and GITHUB_SECRET. Also AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, unless the pods get a role
# through `serviceAccountName`.
envSecrets: [hookgate]

gateway:
  replicas: 3

config: |
  [database]
  replicated = true

  # The store must share no machine with Postgres. For one that is not AWS, add `endpoint`.
  [s3]
  region = "eu-central-1"

  [intake]
  log = "s3"
  url = "s3://example-hooks/intake"

  [archive]
  url = "s3://example-hooks/archive"

  [secrets]
  sealing_key = { env = "HOOKGATE_SEALING_KEY" }

  [source.github]
  provider = "github"
  secrets = [{ env = "GITHUB_SECRET" }]

  [[pull]]
  name = "application"
  from = "github"
  order = "lane"
