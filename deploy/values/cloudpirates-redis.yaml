# Values for CloudPirates' chart redis 0.34. No real Kubernetes has run them.
# Name your image, with redismutex and sentinel-prestop.sh in /usr/local/bin, and give the URL the
# database and the settings of your clients.
architecture: replication
image: {registry: registry.example, repository: redis-with-redismutex, tag: "8"}
terminationGracePeriodSeconds: 60
readinessProbe: {initialDelaySeconds: 45} # longer than DNS keeps the address of a replaced pod
sentinel: {enabled: true, downAfterMilliseconds: 3000} # its own hook cannot be replaced
customScripts:
  preStop:
    enabled: true
    command:
      - sh
      - -c
      - |
        export PRESTOP_PASSWORD="$REDIS_PASSWORD" PRESTOP_SENTINEL_PASSWORD="$REDIS_PASSWORD"
        export PRESTOP_SERVICE=mymaster PRESTOP_LOG=/proc/1/fd/1
        url="redis+sentinel://localhost/$PRESTOP_SERVICE?expiry=15&longest_lease=15&acknowledged_by=1"
        export REDISMUTEX_URL="$url&password={password}&sentinel_password={sentinel_password}"
        timeout 25 sh /usr/local/bin/sentinel-prestop.sh
        code=$?
        # After any other failure, the chart's hook could lose writes.
        [ $code = 69 ] || exit $code
        exec bash /scripts/prestop.sh
