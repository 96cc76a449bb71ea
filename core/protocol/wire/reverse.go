package wire

import "time"

const (
	// PathReverse + "/" + ID opens a listener on the machine (GET). The client chooses the ID. The query
	// parameter "listen" is a loopback address with a port, or the path of a UNIX socket. The listener exists
	// until the connection ends, or until another request reuses the ID.
	PathReverse = "/v1/reverse"

	// UpgradeReverse is the protocol after the HTTP Upgrade. The agent sends one byte to announce each incoming
	// connection. The client sends one byte every ReverseHeartbeat. The byte values are ignored, so the machine
	// cannot choose where the client forwards a connection.
	UpgradeReverse = "fleet-reverse/1"

	// HeaderListen is the response header that carries the listener's address, escaped like a URL path.
	HeaderListen = "Fleet-Listen"

	// PathAccept is appended to a listener's path. A GET request accepts one pending connection and upgrades to
	// UpgradeForward.
	PathAccept = "/accept"

	// ReverseHeartbeat is the interval between the client's heartbeats. The agent closes the listener after
	// four missed heartbeats.
	ReverseHeartbeat = 15 * time.Second
)
