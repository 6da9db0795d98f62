# Unpacks Debian's packages on any system with apt. `set -e` does not apply in a condition, so each step is checked.
DEBIAN=http://deb.debian.org/debian

# mirror: prints the URL of the Debian mirror that this machine uses. A vendor's URL can look like one, so this goes by
# the origin in apt's lists.
mirror() {
  # shellcheck disable=SC2016 # apt expands it.
  apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' 2>/dev/null | while read -r uri; do
    uri=${uri%/}
    case $uri in
    mirror+file:*) cut -f1 "${uri#mirror+file:}" ;;
    *) echo "$uri" ;;
    esac
  done | sed 's,/*$,,' | grep -m1 -E '^https?://' || echo "$DEBIAN"
}

# keyring: writes the keys of Debian's archive to ./debian.gpg, and prints that path. The machine may have newer ones.
keyring() {
  echo "$DEBIAN_KEYS" | grep -vE '^(-|=|$)' | base64 -d >debian.gpg || return
  cat /usr/share/keyrings/debian-archive-keyring.gpg >>debian.gpg 2>/dev/null || true
  echo "$PWD/debian.gpg"
}

# bootstrap [OPTION...] SUITE DIRECTORY: builds the root file system of a Debian suite. Needs root.
bootstrap() {
  unshare --mount debootstrap --keyring="$(keyring)" "$@" "$(mirror)" >debootstrap.log 2>&1 && return
  tail -n 5 debootstrap.log >&2
  return 1
}

# unpack SUITE PACKAGE...: unpacks packages of a Debian suite into ./root.
unpack() (
  apt=$(mktemp -d) || exit
  trap 'rm -r "$apt"' EXIT
  (cd "$apt" && download "$@") || exit
  for package in "$apt"/*.deb; do dpkg -x "$package" root || exit; done
)

# unpack_with_libraries EXCEPT SUITE PACKAGE...: also unpacks the libraries that the packages depend on, except those
# whose names match the pattern EXCEPT.
unpack_with_libraries() (
  EXCEPT="$1|-perl$|-bin$|^libllvm|^libpam-"
  shift
  unpack "$@"
)

# download SUITE PACKAGE...: downloads packages into this directory, without the machine's sources, pins and hooks.
download() {
  mkdir -p parts lists/partial cache/archives/partial
  touch status
  cat >config <<END
Dir::Etc::SourceList "$PWD/list";
Dir::Etc::SourceParts "$PWD/parts";
Dir::Etc::Preferences "$PWD/preferences";
Dir::Etc::PreferencesParts "$PWD/parts";
Dir::State::Lists "$PWD/lists";
Dir::State::status "$PWD/status";
Dir::Cache "$PWD/cache";
Dir::Cache::pkgcache "pkgcache.bin";
APT::Sandbox::User "$(id -un)";
#clear APT::Update;
#clear APT::Default-Release;
APT::Update::Error-Mode "any";
END
  options="signed-by=$(keyring) arch=$(dpkg --print-architecture) target=Packages"
  # A provider's mirror may have only some suites.
  for url in $(printf '%s\n' "$(mirror)" "$DEBIAN" | uniq) ''; do
    [ -n "$url" ] || return
    echo "deb [$options] $url $1 main" >list
    if apt-get -qq -c config update; then break; fi
  done
  shift
  printf '%s\n' "$@" >packages
  while [ -n "${EXCEPT:-}" ] && ! cmp -s packages before; do
    cp packages before
    LC_ALL=C xargs apt-cache -c config depends --important <before |
      sed -nE 's/.*Depends: (z?lib[^ :]*)$/\1/p' | grep -vE -e "$EXCEPT" | sort -u - before >packages
  done
  xargs apt-get -qq -c config download <packages
}

# newest SETUP PACKAGE...: unpacks packages from the newest suite for which the shell code SETUP then succeeds.
newest() {
  setup=$1
  shift
  for candidate in sid testing trixie; do
    rm -rf root bin
    if unpack "$candidate" "$@" && eval "$setup"; then return; fi
    echo "NOTE: $1 from Debian $candidate cannot be used"
  done
  return 1
}

# link PROGRAM...: makes unpacked programs available in ./bin, and checks that they find their libraries.
link() {
  mkdir -p bin
  for program; do
    found=$(find root/usr/bin root/usr/sbin root/usr/libexec root/bin -name "$program" ! -type d 2>/dev/null | grep -m1 .) || {
      echo "the packages have no $program" >&2
      return 1
    }
    ln -s "../$found" bin/
    if ldd "$found" 2>&1 | grep 'not found' >&2; then return 1; fi
  done
}

# wrap FILE...: makes programs of Debian 12 available in ./bin. They use only the unpacked libraries, also libc.
wrap() {
  mkdir -p bin
  libraries=$(printf '%s:' "$PWD"/root/lib/*-linux-gnu "$PWD"/root/usr/lib/*-linux-gnu)
  for file; do
    printf '#!/bin/sh\nexec "%s" --library-path "%s" "%s" "$@"\n' \
      "$PWD"/root/lib/*-linux-gnu/ld-linux* "${libraries%:}" "$PWD/$file" >"bin/${file##*/}"
    chmod +x "bin/${file##*/}"
  done
}
