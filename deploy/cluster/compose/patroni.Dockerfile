ARG POSTGRES_VERSION=17
FROM postgres:${POSTGRES_VERSION}
RUN apt-get update && apt-get install -y --no-install-recommends python3-venv && rm -r /var/lib/apt/lists/* \
 && python3 -m venv /opt/patroni && /opt/patroni/bin/pip install --no-cache-dir 'patroni[etcd3,psycopg3]==4.1.6'
# Since 18 the image lacks this folder, and a new volume there would belong to root.
RUN install --directory --owner postgres --group postgres /var/lib/postgresql/data
ENV PATH=/opt/patroni/bin:$PATH PATRONICTL_CONFIG_FILE=/etc/patroni.yml
USER postgres
STOPSIGNAL SIGTERM
ENTRYPOINT ["patroni", "/etc/patroni.yml"]
