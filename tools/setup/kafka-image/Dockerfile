# SPDX-License-Identifier: Apache-2.0
# The tests' stand-in for apache/kafka. As in that image, the user is a name, and the default command is not Connect.
FROM scratch
COPY root /
ENV JAVA_HOME=/opt/java/openjdk PATH=/opt/java/openjdk/bin:/usr/bin:/bin
USER appuser
CMD ["false"]
