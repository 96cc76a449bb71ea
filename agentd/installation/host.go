package installation

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
)

// surveyTimeout is how long agentpath.SurveyScript may run.
const surveyTimeout = 20 * time.Second

func thisHost() agentpath.Host {
	name, _ := os.Hostname() // on failure, the OS machine ID alone identifies the host
	return agentpath.Host{OSMachineIDDigest: agentpath.OSMachineIDDigest(osMachineID()), Name: name}
}

// surveySiblings describes the installations found in the parent directory of `data`.
func surveySiblings(data string) (agentpath.Survey, error) {
	parent := filepath.Dir(data)
	computed := filepath.Join(parent, thisHost().OSMachineIDDigest)
	if belongsToThisHost(computed) {
		return agentpath.Survey{{DataDir: computed}}, nil
	}
	if !exists(parent) {
		return nil, nil
	}
	return runSurvey(agentpath.SurveyScript, computed)
}

// belongsToThisHost reports whether `data` holds an installation that last ran on this host, or that has no recorded
// host.
func belongsToThisHost(data string) bool {
	last, err := os.ReadFile(filepath.Join(data, agentpath.LastHostFile))
	if err == nil && !bytes.Equal(last, thisHost().FileContent()) {
		return false
	}
	return exists(filepath.Join(data, agentpath.InstallationFile))
}

func runSurvey(script string, args ...string) (agentpath.Survey, error) {
	ctx, cancel := context.WithTimeout(context.Background(), surveyTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "/bin/sh", append([]string{"-c", script, "sh"}, args...)...)
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("cannot list this account's installations: %w", err)
	}
	return agentpath.ParseSurvey(string(out)), nil
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

// ResolveDirs is like agentpath.Resolve, but still finds this host's installation after the OS machine ID or
// XDG_DATA_HOME has changed.
func ResolveDirs(f agentpath.Facts) (agentpath.Dirs, error) {
	d, err := agentpath.Resolve(f)
	if err != nil || f.Scope != agentpath.ScopeUser || exists(filepath.Join(d.Data, agentpath.InstallationFile)) {
		return d, err
	}
	s, err := runSurvey(agentpath.HomeSurveyScript, f.Home, d.Data)
	if err != nil {
		return d, err
	}
	f.ExistingDataDir = s.DataDirOf(thisHost())
	return agentpath.Resolve(f)
}

// BelongsToOtherHost reports whether the installation in `data` belongs to another host that shares this home directory.
func BelongsToOtherHost(data string) (bool, error) {
	if !agentpath.IsPerHostDir(data) || !exists(filepath.Join(data, agentpath.InstallationFile)) {
		return false, nil
	}

	s, err := surveySiblings(data)
	if err != nil || s.RunnableDataDir(thisHost()) != data {
		return err == nil, err
	}

	// Another host seems to hold the lock, but it may be this host under a former hostname. Return an error instead
	// of reporting the installation as foreign, so that the service manager tries again.
	if rival := s.OtherHostRunning(thisHost(), data); rival != "" {
		return false, fmt.Errorf("the installation is locked by host %s, which has the same OS machine ID as this host (data directory: %s)", rival, data)
	}

	return false, nil
}

// ClaimForThisHost records that the installation in `data` belongs to this host.
func ClaimForThisHost(data string) error {
	file, line := filepath.Join(data, agentpath.LastHostFile), thisHost().FileContent()
	if have, _ := os.ReadFile(file); !agentpath.IsPerHostDir(data) || bytes.Equal(have, line) {
		return nil
	}
	return durable.WriteFile(file, line, 0o600)
}

// AdoptFromOtherHost is like ClaimForThisHost, but refuses if the agent runs on another host, or if this host has another
// installation.
func AdoptFromOtherHost(data string) error {
	if !agentpath.IsPerHostDir(data) {
		return nil
	}

	s, err := surveySiblings(data)
	if err != nil {
		return err
	}

	if own := s.DataDirOf(thisHost()); own != "" && own != data {
		return fault.New(fault.Refused, "two_installations", "this host already has its own installation, in %s", own)
	}
	if slices.ContainsFunc(s, func(c agentpath.FoundInstallation) bool { return c.DataDir == data && c.RunsElsewhere }) {
		return fault.New(fault.Refused, "other_host", "the agent in %s is running on another host", data)
	}

	return ClaimForThisHost(data)
}

// MarkHomeShared records that the installation in `data` shares its home directory with another host.
func MarkHomeShared(data string) error {
	return os.WriteFile(filepath.Join(data, agentpath.SharedHomeMarkerFile), nil, 0o600)
}

// ProgramDataDir returns the data directory that contains the running executable, or "" if there is none.
func ProgramDataDir() string {
	self, err := os.Executable()
	if err == nil {
		self, err = filepath.EvalSymlinks(self)
	}
	versions := filepath.Dir(filepath.Dir(self))
	if err != nil || filepath.Base(versions) != agentpath.VersionsDir {
		return ""
	}
	return filepath.Dir(versions)
}
