package wire

// SSHSIG namespaces. A signature is valid in one namespace only, so a signature
// that was made for one purpose cannot be used for another (R37).
const (
	NamespaceLogin     = "fleet-login@v1"      // for a LoginTextToSign: a person logs in
	NamespaceAdmit     = "fleet-admit@v1"      // for an AdmitTextToSign: a person touches a security key to admit a machine
	NamespaceChange    = "fleet-change@v1"     // for a ChangeTextToSign: a person changes access rights (R8)
	NamespaceBackup    = "fleet-backup@v1"     // for the digest of a server's backup
	NamespaceArtifact  = "fleet-artifact@v1"   // for the manifest of an artifact
	NamespaceMaterial  = "fleet-material@v1"   // for a MaterialStatement
	NamespaceBatch     = "fleet-batch@v1"      // for the root of a batch of orders or stops
	NamespaceRoom      = "fleet-depot-room@v1" // for a request to make room in a depot
	NamespaceDepotTeam = "fleet-depot-team@v1" // for a request that gives a depot the list of a team
	NamespacePass      = "fleet-depot-pass@v1" // for a request to read what a team keeps in a depot
	NamespaceTeam      = "fleet-team@v1"       // for a text in the directory of a team
	NamespaceOrder     = "fleet-order@v1"
)
