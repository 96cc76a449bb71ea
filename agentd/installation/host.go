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
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/place"
)

// surveyTimeout is how long place.SurveyScript may run.
const surveyTimeout = 20 * time.Second

func thisHost() place.Host {
	name, _ := os.Hostname() // on failure, the OS machine ID alone identifies the host
	return place.Host{Digest: place.MachineDigest(machineID()), Name: name}
}

// survey describes the installations found in the parent directory of `data`.
func survey(data string) (place.Survey, error) {
	parent := filepath.Dir(data)
	computed := filepath.Join(parent, thisHost().Digest)
	if claimed(computed) {
		return place.Survey{{Data: computed}}, nil
	}
	if !exists(parent) {
		return nil, nil
	}
	return runSurvey(place.SurveyScript, computed)
}

// claimed reports whether `data` holds an installation that last ran on this host, or that has no recorded
// host.
func claimed(data string) bool {
	last, err := os.ReadFile(filepath.Join(data, place.HostFile))
	return (err != nil || bytes.Equal(last, thisHost().Line())) && exists(filepath.Join(data, place.InstallationFile))
}

func runSurvey(script string, args ...string) (place.Survey, error) {
	ctx, cancel := context.WithTimeout(context.Background(), surveyTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "/bin/sh", append([]string{"-c", script, "sh"}, args...)...)
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("cannot examine the installations of the account: %w", err)
	}
	return place.ParseSurvey(string(out)), nil
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

// Resolve is like place.Resolve, but still finds this host's installation after the OS machine ID or
// XDG_DATA_HOME has changed.
func Resolve(f place.Facts) (place.Dirs, error) {
	d, err := place.Resolve(f)
	if err != nil || f.Scope != place.User || exists(filepath.Join(d.Data, place.InstallationFile)) {
		return d, err
	}
	s, err := runSurvey(place.HomeSurveyScript, f.Home, d.Data)
	if err != nil {
		return d, err
	}
	f.Data = s.Own(thisHost())
	return place.Resolve(f)
}

// Foreign reports whether the installation in `data` belongs to another host that shares this home directory.
func Foreign(data string) (bool, error) {
	if !place.PerHost(data) || !exists(filepath.Join(data, place.InstallationFile)) {
		return false, nil
	}
	s, err := survey(data)
	if err != nil || s.Runs(thisHost()) != data {
		return err == nil, err
	}
	// Another host seems to hold the lock, but it may be this host under a former hostname. Return an error instead
	// of reporting the installation as foreign, so that the service manager tries again.
	if rival := s.Rival(thisHost(), data); rival != "" {
		return false, fmt.Errorf("the installation is locked by host %s, which has the same OS machine ID as this host (data directory: %s)", rival, data)
	}
	return false, nil
}

// Claim records that the installation in `data` belongs to this host.
func Claim(data string) error {
	file, line := filepath.Join(data, place.HostFile), thisHost().Line()
	if have, _ := os.ReadFile(file); !place.PerHost(data) || bytes.Equal(have, line) {
		return nil
	}
	return durable.WriteFile(file, line, 0o600)
}

// Adopt is like Claim, but refuses if the agent runs on another host, or if this host has another
// installation.
func Adopt(data string) error {
	if !place.PerHost(data) {
		return nil
	}
	s, err := survey(data)
	if err != nil {
		return err
	}
	if own := s.Own(thisHost()); own != "" && own != data {
		return fault.New(fault.Refused, "two_installations", "this host already has its own installation, in %s", own)
	}
	if slices.ContainsFunc(s, func(c place.Candidate) bool { return c.Data == data && c.Elsewhere }) {
		return fault.New(fault.Refused, "other_host", "the agent in %s runs on another host", data)
	}
	return Claim(data)
}

// MarkShared records that the installation in `data` shares its home directory with another host.
func MarkShared(data string) error {
	return os.WriteFile(filepath.Join(data, place.SharedFile), nil, 0o600)
}

// OfProgram returns the data directory that contains the running executable, or "" if there is none.
func OfProgram() string {
	self, err := os.Executable()
	if err == nil {
		self, err = filepath.EvalSymlinks(self)
	}
	versions := filepath.Dir(filepath.Dir(self))
	if err != nil || filepath.Base(versions) != place.VersionsDir {
		return ""
	}
	return filepath.Dir(versions)
}
