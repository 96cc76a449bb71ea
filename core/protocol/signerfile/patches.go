package signerfile

import (
	"slices"

	"fleet.example/fleet/core/protocol/wire"
)

// PatchRight in a key's scripts lets the key read the files of the releases that it may publish, so that it can make patches
// from them. It is not a field of wire.SignerLimits, because released programs reject unknown fields but preserve scripts.
// No script has its digest, so it grants nothing on a machine.
var PatchRight = wire.AllowedScript{SHA256: noScript, Name: "allow:patches"}

// MayMakeReleasePatches reports whether a limited key has PatchRight.
func MayMakeReleasePatches(key wire.Signer) bool {
	return key.Limits != nil && slices.Contains(key.Limits.AllowedScripts, PatchRight)
}

// RunnableScripts returns a copy of the allowed scripts without PatchRight.
func RunnableScripts(limits *wire.SignerLimits) []wire.AllowedScript {
	return slices.DeleteFunc(slices.Clone(limits.AllowedScripts), func(script wire.AllowedScript) bool { return script == PatchRight })
}
