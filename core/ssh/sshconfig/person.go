package sshconfig

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// UserEnv holds the environment and working directory in which a person ran a command. fleet-host uses them when
// it runs `ssh -G` for that command, so that both programs see the same configuration.
type UserEnv struct {
	Environ []string
	Dir     string
}

// environ returns the environment in which ssh runs.
func (r Resolver) environ() []string {
	if r.UserEnv != nil {
		return r.UserEnv.Environ
	}
	return os.Environ()
}

// lookupVariable looks up name in environ. If there are several entries, the last one wins, as in os/exec.
func lookupVariable(environ []string, name string) (value string, set bool) {
	for _, e := range slices.Backward(environ) {
		if v, ok := strings.CutPrefix(e, name+"="); ok {
			return v, true
		}
	}
	return "", false
}

// lookupEnv returns the value of a variable, and whether it is set.
func (r Resolver) lookupEnv(name string) (value string, set bool) {
	if value = r.Getenv(name); value != "" {
		return value, true
	}
	_, set = lookupVariable(r.environ(), name)
	return "", set
}

// absPath returns the absolute form of a file name. A relative name is resolved against the person's working
// directory.
func (r Resolver) absPath(name string) (string, error) {
	if r.UserEnv == nil || filepath.IsAbs(name) {
		return filepath.Abs(name)
	}
	if !filepath.IsAbs(r.UserEnv.Dir) {
		return "", errors.New("the working directory is unknown")
	}
	return filepath.Join(r.UserEnv.Dir, name), nil
}

// makePathsAbsolute resolves the file names in c, because the mux has another working directory.
func (r Resolver) makePathsAbsolute(c *Config) (err error) {
	agent := []string{c.IdentityAgent}
	for _, names := range [][]string{agent, c.IdentityFiles, c.CertificateFiles, c.UserKnownHostsFiles, c.GlobalKnownHostsFiles, c.RevokedHostKeys} {
		for i, name := range names {
			if name == "" || filepath.IsAbs(name) {
				continue
			}
			if names[i], err = r.absPath(name); err != nil {
				return err
			}
		}
	}

	c.IdentityAgent = agent[0]
	return nil
}

// findSSH returns the path of ssh. As in os/exec, it is an error if ssh is found through a relative
// directory in PATH.
func (r Resolver) findSSH() (string, error) {
	path, _ := lookupVariable(r.environ(), "PATH")
	for _, dir := range filepath.SplitList(path) {
		program, err := r.absPath(filepath.Join(dir, "ssh"))
		if err != nil {
			return "", err
		}
		if st, err := os.Stat(program); err != nil || st.IsDir() || unix.Access(program, unix.X_OK) != nil {
			continue
		}
		if !filepath.IsAbs(dir) {
			return "", fmt.Errorf("cannot read the ssh configuration: the ssh program was found through a relative directory in PATH (%s)", program)
		}
		return program, nil
	}

	return "", errNoSSH
}
