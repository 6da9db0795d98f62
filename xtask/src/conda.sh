# conda PACKAGE...: installs packages from conda-forge into ./env, and makes their programs available in ./bin.
conda() {
  if command -v micromamba >/dev/null; then
    micromamba create -qy -p "$PWD/env" -c conda-forge "$@" || return
  else
    # Debian has no conda client. rattler is one that comes from PyPI.
    [ -x ../rattler/bin/pip ] || python3 -m venv ../rattler || return
    ../rattler/bin/pip --quiet install py-rattler==0.30.0 || return
    ../rattler/bin/python -c 'import asyncio, sys, rattler
machine = rattler.VirtualPackage.detect()
records = asyncio.run(rattler.solve(["conda-forge"], sys.argv[2:], virtual_packages=machine))
asyncio.run(rattler.install(records, sys.argv[1], show_progress=False))' "$PWD/env" "$@" || return
  fi
  ln -s env/bin bin
}
