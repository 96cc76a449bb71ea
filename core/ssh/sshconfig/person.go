package sshconfig

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// Person holds the environment and working directory in which a person ran a command. fleet-host uses them when
// it runs `ssh -G` for that command, so that both programs see the same configuration.
type Person struct {
	Environ []string
	Dir     string
}

// environ returns the environment in which ssh runs.
func (r Resolver) environ() []string {
	if r.Person != nil {
		return r.Person.Environ
	}
	return os.Environ()
}

// variable looks up name in environ. If there are several entries, the last one wins, as in os/exec.
func variable(environ []string, name string) (value string, set bool) {
	for i := len(environ) - 1; i >= 0; i-- {
		if v, ok := strings.CutPrefix(environ[i], name+"="); ok {
			return v, true
		}
	}
	return "", false
}

// lookup returns the value of a variable, and whether it is set.
func (r Resolver) lookup(name string) (value string, set bool) {
	if value = r.Getenv(name); value != "" {
		return value, true
	}
	_, set = variable(r.environ(), name)
	return "", set
}

// absolute returns the absolute form of a file name. A relative name is resolved against the person's working
// directory.
func (r Resolver) absolute(name string) (string, error) {
	if r.Person == nil || filepath.IsAbs(name) {
		return filepath.Abs(name)
	}
	if !filepath.IsAbs(r.Person.Dir) {
		return "", errors.New("the working directory is unknown")
	}
	return filepath.Join(r.Person.Dir, name), nil
}

// program returns the path of ssh. As in os/exec, it is an error if ssh is found through a relative
// directory in PATH.
func (r Resolver) program() (string, error) {
	path, _ := variable(r.environ(), "PATH")
	for _, dir := range filepath.SplitList(path) {
		program, err := r.absolute(filepath.Join(dir, "ssh"))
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
