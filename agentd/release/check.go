package release

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/rmtree"
)

// Each check has a directory with the ID of its session as the name, and these entries.
const (
	settingsFile = "check.json"
	scriptDir    = "script"
	eachDir      = "each"
)

// HealthScript is the script that verifies a version, with what its order gave it. The variables can be secrets, so it is kept
// in a private file without a spare copy, and only while the version is current.
type HealthScript struct {
	Script  []byte                `json:"-"`
	Argv    []wire.Exact          `json:"argv"` // the name of the script's file, and its arguments
	Env     map[string]wire.Exact `json:"env"`
	WorkDir wire.Exact            `json:"dir"` // as wire.SessionRequest.Dir
}

// Format implements fmt.Formatter, because a check contains secrets.
func (HealthScript) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[check]") }

// AuthorFingerprint returns the fingerprint of the key that wrote the check. It is "" if an older agent has stored the check.
func (s *HealthScript) AuthorFingerprint() string { return string(s.Env[wire.AuthorEnvVar]) }

// HealthScriptPath returns the file of the script that a session's check has, or will have.
func (k *Keeper) HealthScriptPath(session string, c *HealthScript) string {
	return filepath.Join(k.ChecksDir, session, scriptDir, string(c.Argv[0]))
}

// PerMachineFileDir returns the directory in which the order of a session leaves the machine's entry for its check.
func (k *Keeper) PerMachineFileDir(session string) string {
	return filepath.Join(k.ChecksDir, session, eachDir)
}

// SetCheckAuthor makes another key the author of the check that a release has now.
func (k *Keeper) SetCheckAuthor(name, fingerprint string) error {
	k.mu.Lock()
	defer k.mu.Unlock()

	v := k.state.Current[name]
	if !v.CheckedByScript {
		return nil
	}

	c, _, err := k.ReadHealthScript(v)
	if err != nil {
		return err
	}
	if v.CheckBoundToAuthor && c.AuthorFingerprint() == fingerprint {
		return nil
	}
	defer k.OnCurrentChange()

	c.Env[wire.AuthorEnvVar] = wire.Exact(fingerprint)
	if err := k.storeHealthScript(v.InstallSessionID, &c); err != nil {
		return err
	}

	v.CheckBoundToAuthor = true
	k.state.Current[name] = v
	k.cacheCurrentVersions()
	return k.save()
}

func (k *Keeper) storeHealthScript(session string, c *HealthScript) error {
	dir := filepath.Join(k.ChecksDir, session)
	if err := os.MkdirAll(filepath.Join(dir, scriptDir), 0o700); err != nil {
		return err
	}
	settings, _ := json.Marshal(c) // never fails: it has only strings
	return errors.Join(
		durable.WriteFile(k.HealthScriptPath(session, c), c.Script, 0o700),
		durable.WriteFile(filepath.Join(dir, settingsFile), settings, 0o600),
		durable.SyncDir(k.ChecksDir))
}

// ReadHealthScript returns the check of a version, and the path of its script.
func (k *Keeper) ReadHealthScript(v Version) (c HealthScript, path string, err error) {
	dir := filepath.Join(k.ChecksDir, v.InstallSessionID)
	settings, err := durable.ReadPrivate(filepath.Join(dir, settingsFile), 2*wire.MaxOrderText)
	if err != nil {
		return c, "", err
	}
	if json.Unmarshal(settings, &c) != nil || len(c.Argv) == 0 {
		return c, "", errors.New("its settings are damaged")
	}
	if c.Env == nil {
		c.Env = map[string]wire.Exact{}
	}

	path = k.HealthScriptPath(v.InstallSessionID, &c)
	c.Script, err = durable.ReadPrivate(path, wire.MaxOrderInput)
	return c, path, err
}

// removeUnusedChecks removes the checks that the document does not name. After a failure, the next write tries again.
func (k *Keeper) removeUnusedChecks() {
	named := map[string]bool{}
	for _, versions := range []map[string]Version{k.state.Current, k.state.Attempts} {
		for _, v := range versions {
			named[v.InstallSessionID] = v.CheckedByScript
		}
	}

	entries, _ := os.ReadDir(k.ChecksDir)
	for _, e := range entries {
		if !named[e.Name()] {
			rmtree.Remove(filepath.Join(k.ChecksDir, e.Name()))
		}
	}
}
