package wire

// Schema names for documents whose Go types are defined in the packages that print them. Every other schema
// name is declared next to its type.
const (
	SchemaTrust     = "fleet.trust/v1"      // pinned host keys
	SchemaLinks     = "fleet.links/v1"      // which SSH destination reaches which machine
	SchemaLink      = "fleet.link/v1"       // a single entry from SchemaLinks
	SchemaResult    = "fleet.result/v1"     // the Result of a single machine
	SchemaArtifact  = "fleet.artifact/v1"   // the manifest of an artifact
	SchemaSSHConfig = "fleet.ssh-config/v1" // the SSH configuration that fleet uses for a host
)
