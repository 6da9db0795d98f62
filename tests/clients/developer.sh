# The shell of a developer, in the directory of the application `app`.
mkdir -p "$HOME/app"
cd "$HOME/app" || exit
PATH=$HOME/bin:$PATH
export no_proxy='*'

# prepare MEGABYTES
prepare() {
  mkdir -p ~/bin ~/.docker/cli-plugins
  ln -s "$SKIFF_BIN" ~/bin/skiff
  ln -s "$BUILDX" ~/.docker/cli-plugins/
  cp "$(command -v busybox)" .
  # Like programs and libraries, it compresses to a third.
  { head -c "$(($1 * 333))KB" /dev/urandom; head -c "$(($1 * 667))KB" /dev/zero; } >libraries
  cat >Dockerfile <<'END'
FROM scratch
COPY busybox libraries /
COPY main.sh /
EXPOSE 3000
CMD ["/busybox", "sh", "/main.sh"]
END
  edit 1
}

# edit VERSION: the application answers with its version and its variable WORD.
edit() {
  cat >main.sh <<END
echo "v$1\$WORD" | /busybox tee /index.html
trap exit TERM
/busybox httpd -f -p 3000 & wait
END
}

# get URL: through the first gateway.
get() {
  curl -fsSm 5 --cacert ~/root.pem --connect-to "::$GATEWAY:" "$1"
}

# says TEXT COMMAND...: the command succeeds, and prints the text.
says() {
  (shift; "$@") >~/output 2>&1 || unexpected "$@"
  grep -qF -- "$1" ~/output || unexpected "$@"
}

# fails TEXT COMMAND...: the command fails, and prints the text.
fails() {
  if (shift; "$@") >~/output 2>&1; then unexpected "$@"; fi
  grep -qF -- "$1" ~/output || unexpected "$@"
}

unexpected() {
  echo "expected text, then command: $*"
  cat ~/output
  exit 1
}
