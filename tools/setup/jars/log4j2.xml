<?xml version="1.0" encoding="UTF-8"?>
<!-- SPDX-License-Identifier: Apache-2.0 -->
<!-- Kafka's tools and brokers under test say on stderr what goes wrong, and nothing else. -->
<Configuration status="ERROR" shutdownHook="disable">
  <Appenders>
    <Console name="stderr" target="SYSTEM_ERR" follow="true">
      <PatternLayout pattern="%d{ABSOLUTE} %-5p %c{1}: %m%n%throwable{short.message}"/>
    </Console>
  </Appenders>
  <Loggers>
    <Root level="${sys:odradek.log.level:-WARN}">
      <AppenderRef ref="stderr"/>
    </Root>
  </Loggers>
</Configuration>
