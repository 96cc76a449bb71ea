package installenv

import (
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/install/addplugins"
	"fleet.example/fleet/core/keyring"
)

// ArtifactComposer returns the source of the artifacts for all machines of the command.
func (e *Env) ArtifactComposer() (*addplugins.Composer, error) {
	signers, err := e.ArtifactSigners()
	if err != nil {
		return nil, err
	}
	e.cachedComposer.CompareAndSwap(nil, &addplugins.Composer{StockDirs: e.ArtifactDirs(), StockSigners: signers,
		PluginCatalog: e.PluginCatalog, SigningKey: e.openArtifactSigningKey, Notef: e.Call.Notef})
	return e.cachedComposer.Load(), nil
}

// openArtifactSigningKey returns the key that signs an artifact with plugins.
func (e *Env) openArtifactSigningKey() (ssh.Signer, func(), error) {
	plane, _ := e.Call.Factory.Plane() // a user who is not logged in can install too
	key, release, err := keyring.OpenLoginKey(e.Call.Call, "--sign-key", e.ArtifactSignKeyFile, plane)
	if err == nil && keyring.NeedsTouch(key) {
		e.Call.Notef("touch your security key %s to sign the agent with its plugins", ssh.FingerprintSHA256(key.PublicKey()))
	}
	return key, release, err
}
