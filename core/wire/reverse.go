package wire

import "time"

const (
	// PathReverse + "/" + ID opens a listener on the machine (GET). The client chooses the ID. The query
	// parameter "listen" is a loopback address with a port, or the path of a UNIX socket. The listener exists
	// until the connection ends, or until another request has the same ID.
	PathReverse = "/v1/reverse"

	// UpgradeReverse is the protocol after the HTTP Upgrade. The agent sends one byte for each connection
	// that waits at the listener. The client sends one byte every ReverseHeartbeat. The values of the bytes
	// mean nothing, so the machine cannot say where a connection leads.
	UpgradeReverse = "fleet-reverse/1"

	// HeaderListen contains the address of the listener in the agent's answer, escaped like a path in a URL.
	HeaderListen = "Fleet-Listen"

	// PathAccept follows the path of a listener. GET takes one waiting connection, with UpgradeForward.
	PathAccept = "/accept"

	// ReverseHeartbeat is the time between two bytes of the client. The agent closes the listener if four
	// are missing.
	ReverseHeartbeat = 15 * time.Second
)
