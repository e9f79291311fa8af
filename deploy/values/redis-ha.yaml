# Values for DandyDeveloper's chart redis-ha 4.39. No real Kubernetes has run them.
# Name your image, with redismutex and sentinel-prestop.sh in /usr/local/bin, and give the URL the
# database and the settings of your clients.
image: {repository: registry.example/redis-with-redismutex, tag: 8-alpine}
redis:
  config: {maxmemory-policy: noeviction}
  lifecycle:
    preStop:
      exec:
        command:
          - sh
          - -c
          - |
            # With sentinel.auth, give this container SENTINELAUTH: the chart does not.
            export PRESTOP_PASSWORD="$AUTH" PRESTOP_SENTINEL_PASSWORD="$SENTINELAUTH"
            export PRESTOP_SERVICE=mymaster PRESTOP_LOG=/proc/1/fd/1
            url="redis+sentinel://localhost/$PRESTOP_SERVICE?expiry=15&longest_lease=15&acknowledged_by=1"
            export REDISMUTEX_URL="$url&password={password}&sentinel_password={sentinel_password}"
            timeout 25 sh /usr/local/bin/sentinel-prestop.sh
            code=$?
            # After any other failure, the chart's hook could lose writes.
            [ $code = 69 ] || exit $code
            exec sh /readonly-config/trigger-failover-if-master.sh
sentinel:
  config: {down-after-milliseconds: 3000}
  # The Sentinel has to outlive the other hook.
  lifecycle: {preStop: {exec: {command: [sleep, "26"]}}}
