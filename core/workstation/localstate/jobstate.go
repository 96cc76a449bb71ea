package localstate

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/rmtree"
)

// jobStateDir returns the job's own state directory, which is inside the account's.
func (d Dirs) jobStateDir(account string) (string, error) {
	dir := filepath.Join(account, "jobs", d.JobInvitation.PrivateAgeKey.Digest().Hex()[:16], "fleet")
	if !Exists(dir) && hasLegacyJobState(account, d.JobInvitation) {
		if err := copyLegacyJobState(account, dir); err != nil {
			return "", fmt.Errorf("cannot copy the job's earlier state: %w", err)
		}
	}
	return d.ensurePrivateDir(dir)
}

// hasLegacyJobState reports whether the account's state directory really belongs to this job. Older versions of fleet
// kept a job's state there. If no user has logged in on the account, the job inherits that state, so that it keeps its
// batches and accepted member lists.
func hasLegacyJobState(account string, job *invitation.Invitation) bool {
	if Exists(filepath.Join(account, "default-plane")) { // only a user's login writes this file
		return false
	}
	passes, _ := fs.Glob(os.DirFS(account), TeamsDir+"/*/"+teamPassFile+"-"+job.PrivateAgeKey.Digest().Hex()) // the pattern is valid
	return len(passes) > 0
}

// uninheritedFiles lists the files that copyLegacyJobState skips. It includes the login, which may belong to a different job.
var uninheritedFiles = []string{"jobs", "verified-plugins", "session", retiredFile, "login-key"}

// copyLegacyJobState copies the account's state to "dir" atomically.
func copyLegacyJobState(account, dir string) error {
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return err
	}

	draft, err := os.MkdirTemp(filepath.Dir(dir), ".copy-")
	if err != nil {
		return err
	}
	defer rmtree.Remove(draft)

	if err := copyInheritedStateTree(account, draft); err != nil {
		return err
	}
	if err := os.Rename(draft, dir); !Exists(dir) { // another command of the job may have created it first
		return err
	}

	return nil
}

func copyInheritedStateTree(from, to string) error {
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}

	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}

	for _, entry := range entries {
		source := filepath.Join(from, entry.Name())
		target := filepath.Join(to, entry.Name())
		switch {
		case slices.Contains(uninheritedFiles, entry.Name()):
		case entry.IsDir():
			err = copyInheritedStateTree(source, target)
		case entry.Type().IsRegular():
			err = copyStateFile(source, target)
		}
		if err != nil {
			return err
		}
	}

	return nil
}

func copyStateFile(from, to string) error {
	content, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return durable.WriteFile(to, content, 0o600)
}
