# For tests only: a PostgreSQL primary, its streaming standby, and PgBouncer in transaction mode before them.
ARG VERSION=17
FROM message-hub/postgres:$VERSION
USER root
RUN apt-get update -qq \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends pgbouncer \
 && rm -rf /var/lib/apt/lists/*
COPY ha /usr/local/bin/ha
USER postgres
EXPOSE 5433 5434
ENTRYPOINT ["ha"]
CMD ["start"]
