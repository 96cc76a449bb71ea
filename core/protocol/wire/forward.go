package wire

const (
	// PathForward connects the client to a TCP port or UNIX socket on the machine, or to another host. The query
	// parameter "to" gives the port number, the socket path or HOST:PORT.
	PathForward = "/v1/forward"

	// UpgradeForward is the protocol after the HTTP Upgrade. It carries the forwarded connection's raw bytes,
	// and supports half-close.
	UpgradeForward = "fleet-forward/1"

	// CodeNoListener means that nothing listens at the port or socket, or that the host is unreachable.
	CodeNoListener = "no_listener"
)

// SchemaForward is the schema of PortForward.
const SchemaForward = "fleet.forward/v1"

// PortForward describes a port forward that `fleet forward` has opened between this computer and a machine.
type PortForward struct {
	Schema     string `json:"schema"`
	Machine    string `json:"machine"` // the machine's ID
	ListenAddr string `json:"listen"`  // the local address and port
	ListenPort int    `json:"port"`    // the local port
	Target     string `json:"target"`  // a port number or socket path on the machine
	// Reverse is true if the machine listens and the target is on this computer. If the listener is a UNIX
	// socket, "listen" holds its path and "port" is 0.
	Reverse bool `json:"reverse,omitempty"`
}
