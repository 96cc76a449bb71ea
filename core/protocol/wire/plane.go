package wire

// The plane serves these paths without a login.
const (
	PathHealthz = "/healthz"
	PathVersion = "/version"
)

// SchemaVersion is the schema of Version.
const SchemaVersion = "fleet.version/v1"

// Version describes a program's version. Programs print it as JSON, and the plane returns it from GET /version.
type Version struct {
	Schema  string `json:"schema"`
	Version string `json:"version"`         // the program's version
	Level   Level  `json:"level,omitempty"` // the program's protocol level, which grows with new features
	// Features lists the names of an agent's features.
	Features []string `json:"features,omitempty"`
}

// SchemaPlane is the schema of PlaneInitResult.
const SchemaPlane = "fleet.plane/v1"

// PlaneInitResult is what `planed init` prints about the new plane.
type PlaneInitResult struct {
	Schema     string `json:"schema"`
	URL        string `json:"url"`         // the plane's URL
	CAPin      string `json:"ca_pin"`      // sha256:HEX of the root certificate's "SubjectPublicKeyInfo"
	InviteFile string `json:"invite_file"` // the file with the first owner's invitation
}
