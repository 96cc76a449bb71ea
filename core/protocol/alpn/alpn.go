// Package alpn lists the application protocols (RFC 7301) that fleet's clients offer in a TLS hello. They let the plane sort
// connections before it pays for a handshake. Servers select only HTTP, and no name grants any rights. See also package cahint.
package alpn

const (
	// HTTP is the protocol that every connection carries.
	HTTP = "http/1.1"
	// User and Machine select the queue in which a handshake waits at a busy plane (R19).
	User    = "fleet-user"
	Machine = "fleet-machine"
	// Depot asks the plane to hand the connection over to the depot on its host.
	Depot = "fleet-depot"
)
