# Scrapes a gateway and loads the alert rules beside this file. Add the parts that you lack to your own configuration.
rule_files: [hookgate.rules.yml]

scrape_configs:
  # The rules and the dashboard expect this name.
  - job_name: hookgate
    # List the `server.operator` address of each process.
    static_configs: [{ targets: ["127.0.0.1:8081"] }]
    # If the gateway has tokens, name a file that contains a token with the role `read`.
    # authorization: { credentials_file: /etc/prometheus/hookgate_token }
