# SPDX-License-Identifier: Apache-2.0
# What the scenarios of Kafka Connect need: a stand-in for the image apache/kafka, and the plugins of the sample.
# To be sourced after cache.sh.
# shellcheck shell=bash # a sourced file has no shebang
: "${cache:?source cache.sh first}" "${setup:?}" "${root:?}"

# copy_libraries ROOT FILE...: copy the system's libraries that these programs and libraries need to their paths in ROOT.
copy_libraries() {
  local folder="$1"
  shift
  ldd "$@" | awk '/^\t/ { for (i = 1; i <= NF; i++) if ($i ~ /^\/(usr\/)?lib/) print $i }' | sort -u |
    xargs cp --dereference --parents --target-directory "$folder"
}

# build_kafka_image ARCHIVE: this machine's Java, bash and BusyBox, and Maven's jars, in the layout of apache/kafka.
build_kafka_image() {
  local context folder java version applet
  [ -e "$1" ] && return
  context="$(mktemp -d)"
  folder="$context/root"
  java="$folder/opt/java/openjdk"
  version="$(sed -n 's|.*<kafka.version>\(.*\)</kafka.version>.*|\1|p' "$setup/jars/connect/pom.xml")"
  mkdir -p "$folder"/{bin,etc,usr/bin,opt/java,opt/kafka/{bin,config}}
  step kafka-image "assembling a stand-in for the image apache/kafka" jlink -J-XX:TieredStopAtLevel=1 --output "$java" \
    --no-header-files --no-man-pages \
    --add-modules java.se,jdk.charsets,jdk.management,jdk.net,jdk.security.auth,jdk.unsupported,jdk.zipfs
  "$java/bin/java" -Xshare:dump >/dev/null
  cp -r "$("$setup/clients.sh" --connect-jars)" "$folder/opt/kafka/libs"
  # Kafka's scripts keep the file connectors off the class path.
  rm "$folder"/opt/kafka/libs/connect-file-*.jar
  cp "$setup/kafka-image/connect-distributed.sh" "$folder/opt/kafka/bin"
  cp "$(command -v bash)" "$(command -v busybox)" "$folder/bin"
  # The native libraries of Kafka's codecs also name libpthread and libdl.
  copy_libraries "$folder" "$folder"/bin/* "$java"/lib/{server/libjvm,libzip,libnet,libnio}.so
  cp --dereference --parents /lib/*/lib{pthread.so.0,dl.so.2} "$folder"
  for applet in $(busybox --list); do [ -e "$folder/bin/$applet" ] || ln -s busybox "$folder/bin/$applet"; done
  ln -s /bin/busybox "$folder/usr/bin/env"
  echo 'appuser:x:1000:1000::/:/bin/bash' >"$folder/etc/passwd"
  echo 'hosts: files dns' >"$folder/etc/nsswitch.conf"
  chmod -R a+rX "$folder"
  install -d -m 1777 "$folder/tmp"
  image_archive "$context" "$setup/kafka-image/Dockerfile" "" "docker.io/apache/kafka:$version" "$1"
  rm -rf "$context"
}

# sample_artifacts: the Maven coordinates in the samples, one on each line.
sample_artifacts() { sed -n 's/^ *- maven: //p' "$root"/manifests/connect/*.yaml; }

# fetch_connect_plugins FOLDER: the artifacts of the samples, in the layout of a Maven repository. The workers check the checksums.
fetch_connect_plugins() {
  local artifact group name version
  [ -d "$1" ] && return
  maven_present
  for artifact in $(sample_artifacts); do
    IFS=: read -r group name version _ <<<"$artifact"
    # The pom has the version of Maven's plugin.
    step jars "downloading $name from Maven Central" mvn -B -f "$setup/jars/connect/pom.xml" dependency:copy \
      -Dartifact="$artifact" -DoutputDirectory="$1.new/${group//.//}/$name/$version"
  done
  mv "$1.new" "$1"
}
