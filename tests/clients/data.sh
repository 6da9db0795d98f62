# Functions for the tests of restore points and rehearsals, in the directory of the example `store`.
cd ~/store || exit
export SKIFF_NAMESPACE=store

order() { curl -fsSm 20 --connect-to "::$GATEWAY:" store.test/orders -d "item=$1"; }

# has ITEM...: the store lists exactly these orders.
has() {
  listed=$(get store.test/orders | grep -o '"[a-z]*"' | tr -d '"' | grep -vx items | sort | xargs)
  [ "$listed" = "$*" ] || { echo "the orders are '$listed', not '$*'"; exit 1; }
}

# migration SQL: the next version has this migration, and no other.
migration() {
  rm -f store/migrations/0002_*
  cat >"store/migrations/0002_m$(date +%s%N).py" <<END
from django.db import migrations


class Migration(migrations.Migration):
    dependencies = [("store", "0001_initial")]
    operations = [migrations.RunSQL("$1")]
END
}

in_web() { skiff compose exec web sh -c "$1"; }

# as_admin COMMAND...
as_admin() { KUBECONFIG=$ADMIN "$@"; }
