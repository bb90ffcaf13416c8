<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Bilrost console</short>
  <description>The web console and the admin API of the Bilrost broker.</description>
  <port protocol="tcp" port="8091"/>
</service>
