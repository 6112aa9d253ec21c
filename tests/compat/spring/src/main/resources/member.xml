<entity-mappings xmlns="http://xmlns.jcp.org/xml/ns/persistence/orm" version="2.2">
  <entity class="probe.Origins$Member" name="Member" access="FIELD">
    <table name="member"/>
    <attributes>
      <id name="id"/>
      <basic name="mail">
        <column unique="true" nullable="false"/>
      </basic>
    </attributes>
  </entity>
</entity-mappings>
