#!/bin/sh
# A pipeline's step that serves a branch of a Compose project on a copy of production's data, or removes that preview.
# KUBECONFIG is an administrator's. Usage: preview.sh NAMESPACE BRANCH [--remove]
set -eu

production=$1
# The checksum tells branches apart whose names differ only in case or punctuation.
slug=$(printf %s "$2" | tr '[:upper:]' '[:lower:]' | tr -c 'a-z0-9' - | cut -c 1-30)
preview=preview-$slug-$(printf %s "$production/$2" | cksum | cut -d ' ' -f 1)
existing=$(skiff get namespaces -l "skiff.io/clone-of=$production" --field-selector "metadata.name=$preview" -o name)

if [ "${3-}" = --remove ]; then
  [ -z "$existing" ] || skiff delete "$existing"
  exit
fi
# Each push starts from production's present data, so a migration that was edited runs again.
[ -z "$existing" ] || skiff delete "$existing"
skiff clone "$production" "$preview" --ttl 7d
skiff compose up --build -n "$preview"
