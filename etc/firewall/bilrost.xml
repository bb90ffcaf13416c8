<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Bilrost</short>
  <description>MQTT over TLS and WebSocket over TLS, for clients of the Bilrost broker.</description>
  <port protocol="tcp" port="8883"/>
  <port protocol="tcp" port="8443"/>
</service>
