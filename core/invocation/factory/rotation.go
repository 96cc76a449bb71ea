package factory

import (
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/rotation"
)

// RotationDeps returns what a rotation needs from a command. "signKey" is the file of the key that signs, or "" for the login key.
// The caller sets OnProgress, and CommandConfirming for a URL or root.
func RotationDeps(c *Call, p *localstate.Plane, client *planeclient.Client, signKey string) rotation.Deps {
	return rotation.Deps{
		Printer:         c,
		Warnings:        c,
		Dirs:            c.Factory.Dirs,
		Plane:           p,
		Client:          client,
		AnonymousClient: c.Factory.AnonymousClient,
		SignStatement:   func(text []byte) (string, error) { return keyring.SignPlaneStatement(c.Call, p, signKey, text) },
	}
}
