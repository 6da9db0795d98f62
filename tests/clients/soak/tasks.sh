# tasks.sh NAME IMAGE: the daily work that the campaign does while one of three machines has a fault.
set -e
case $1 in
restart)
  skiff rollout restart deployment/site
  skiff rollout status deployment/site
  ;;
scale)
  for replicas in 3 2; do
    skiff scale deployment/site --replicas $replicas
    skiff rollout status deployment/site
  done
  ;;
inspect)
  for line in 'logs deployment/site' 'exec deployment/site -- true' 'top nodes' 'top pods' 'describe nodes' events \
    'volume ls' 'image ls' 'gateway status' 'cluster status' 'backup list'; do
    # shellcheck disable=SC2086
    skiff $line >/dev/null
  done
  ;;
namespace)
  skiff create namespace task
  skiff create deployment task -n task --image "$2" -- sh -c 'trap exit TERM; sleep 600 & wait'
  skiff rollout status deployment/task -n task
  skiff delete namespace task
  ;;
restore)
  skiff backup restore pvc/data-db-0 --as task
  skiff delete pvc/task
  skiff volume purge task
  ;;
image) skiff image load "$2" ;;
esac
