# SPDX-License-Identifier: Apache-2.0
# Building images without a container engine and without a network. To be sourced after cache.sh.
# shellcheck shell=bash # a sourced file has no shebang
: "${cache:?source cache.sh first}"

# No registry is asked, and buildah fails if one of these variables leads to no file with credentials.
buildah=(env -u DOCKER_CONFIG -u REGISTRY_AUTH_FILE
  buildah --root "$cache/buildah/root" --runroot "$cache/buildah/run" --storage-driver vfs)

# image_archive CONTEXT DOCKERFILE TARGET NAME ARCHIVE [ARCHITECTURE]: build the image and write it as a docker archive.
# An empty TARGET means the last stage. With SOURCE_DATE_EPOCH, the image and all of its files have this time.
image_archive() {
  local context="$1" dockerfile="$2" target="$3" name="$4" archive="$5" architecture="${6:-}"
  local log="$cache/logs/buildah.log"
  mkdir -p "$cache/logs" "$(dirname "$archive")"
  rm -f "$archive.new"
  if ! {
    "${buildah[@]}" bud --isolation chroot --pull-never ${target:+--target "$target"} \
      ${SOURCE_DATE_EPOCH:+--timestamp "$SOURCE_DATE_EPOCH"} ${architecture:+--arch "$architecture"} \
      --file "$dockerfile" --tag "$name" "$context" &&
      "${buildah[@]}" push "$name" "docker-archive:$archive.new:$name"
  } >"$log" 2>&1 </dev/null; then
    tail -n 20 "$log" >&2
    fail "the image $name could not be built; the whole log is $log"
  fi
  "${buildah[@]}" rmi --force "$name" >/dev/null 2>&1 || true
  mv "$archive.new" "$archive"
}

# image_index INDEX ARCHIVE...: write an OCI archive with the images of these docker archives, which differ in their
# architecture, and with an index from which a container runtime selects one.
image_index() {
  local index="$1" list=localhost/odradek-index layout archive
  shift
  layout="$(mktemp -d)"
  # An interrupted run may have left the list behind.
  "${buildah[@]}" manifest rm "$list" &>/dev/null || true
  "${buildah[@]}" manifest create "$list" >/dev/null
  for archive in "$@"; do "${buildah[@]}" manifest add "$list" "docker-archive:$archive" >/dev/null; done
  "${buildah[@]}" manifest push --quiet --rm --all --format oci "$list" "oci:$layout" >/dev/null
  # Buildah's own archive would contain the present time.
  tar --create --file "$index" --directory "$layout" --format=ustar --sort=name --mtime="@${SOURCE_DATE_EPOCH:-0}" \
    --owner=0 --group=0 --numeric-owner --mode='u=rwX,go=rX,a-s' blobs index.json oci-layout
  rm -r "$layout"
}
