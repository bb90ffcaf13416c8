<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Bilrost cluster</short>
  <description>Joining, links, gossip and VRRP between the nodes of a Bilrost cluster. Open it to the hosts of the cluster only.</description>
  <port protocol="tcp" port="8897"/>
  <port protocol="tcp" port="8898"/>
  <port protocol="tcp" port="8899"/>
  <port protocol="udp" port="8899"/>
  <!-- VRRP -->
  <protocol value="112"/>
</service>
