# Values for Bitnami's chart redis 23.1. No real Kubernetes has run them.
# Name your image, with redismutex and sentinel-prestop.sh in /usr/local/bin, and give the URL the
# database and the settings of your clients. Build the image on Bitnami's, because the chart runs
# its scripts. The Sentinel keeps the chart's image and tag, unless you set sentinel.image.
global: {security: {allowInsecureImages: true}} # or the chart refuses an image of your own
image: {registry: registry.example, repository: redis-with-redismutex, tag: "8"}
replica:
  minReadySeconds: 45 # longer than DNS keeps the address of a replaced pod
  lifecycleHooks:
    preStop:
      exec:
        command:
          - sh
          - -c
          - |
            export PRESTOP_PASSWORD="$REDIS_PASSWORD" PRESTOP_SENTINEL_PASSWORD="$REDIS_PASSWORD"
            export PRESTOP_PASSWORD_FILE="$REDIS_PASSWORD_FILE"
            export PRESTOP_SENTINEL_PASSWORD_FILE="$REDIS_PASSWORD_FILE"
            export PRESTOP_SERVICE=mymaster PRESTOP_LOG=/proc/1/fd/1
            url="redis+sentinel://localhost/$PRESTOP_SERVICE?expiry=15&longest_lease=15&acknowledged_by=1"
            export REDISMUTEX_URL="$url&password={password}&sentinel_password={sentinel_password}"
            timeout 25 sh /usr/local/bin/sentinel-prestop.sh
            code=$?
            # After any other failure, the chart's hook could lose writes.
            [ $code = 69 ] || exit $code
            exec bash /opt/bitnami/scripts/start-scripts/prestop-redis.sh
sentinel:
  enabled: true
  downAfterMilliseconds: 3000
  terminationGracePeriodSeconds: 60
  # The Sentinel has to outlive the other hook.
  lifecycleHooks: {preStop: {exec: {command: [sleep, "26"]}}}
