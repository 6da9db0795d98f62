# Makes the image $1 of the Spark in $2 and this machine's Java and Python. A tag that exists is kept.
set -eo pipefail
docker image inspect "$1" >/dev/null 2>&1 && exit
java=$(dirname "$(dirname "$(realpath "$(command -v java)")")")
python=$(python3 -c 'import os, sys; print(os.path.realpath(sys.executable))')
modules=$(python3 -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')
tools=$(type -P bash sh env dirname uname sed grep ps rm chmod id true)
libraries=$(ldd $python $tools "$modules"/lib-dynload/*.so "$java"/lib/{,server/}*.so | grep -o '/[^ ]* ' | grep -v "^$java" | sort -u)
own=$(mktemp -d)
trap 'rm -r "$own"' EXIT
mkdir "$own"/{etc,opt,tmp}
echo 'root:x:0:0::/tmp:' >"$own/etc/passwd"
cp "$(dirname "$0")/entrypoint.sh" "$own/opt"
ln -s "$2" "$own/opt/spark"
tar -ch --hard-dereference --exclude={site-packages,test,__pycache__,'*.a',src.zip,'libatk*'} \
  "$java"/{bin,conf,lib} $python "$modules" $tools $libraries -C "$own" . |
  docker import --change 'ENTRYPOINT ["bash", "/opt/entrypoint.sh"]' --change 'WORKDIR /tmp' \
    --change "ENV JAVA_HOME=$java PYSPARK_PYTHON=$python SPARK_HOME=/opt/spark" - "$1"
