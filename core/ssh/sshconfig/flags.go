package sshconfig

import (
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
)

// Flags are the ssh options accepted by every command that takes a HOST argument.
type Flags struct {
	ConfigFile    string   // -F; as in ssh, "none" reads no file
	IdentityFiles []string // -i
	ProxyJump     string   // -J
	Port          int      // -p
	User          string   // -l; overrides a user in the destination
	Options       []string // -o

	// These flags are fleet's own, and ssh never gets them.
	Transport        string   // --transport
	TransportOptions []string // --transport-option, each as KEY=VALUE
}

// Args returns the flags as arguments for fleet. Without a transport, they are also arguments for ssh.
func (f Flags) Args() []string {
	var a []string
	if f.ConfigFile != "" {
		a = append(a, "-F", f.ConfigFile)
	}

	for _, i := range f.IdentityFiles {
		a = append(a, "-i", i)
	}

	if f.ProxyJump != "" {
		a = append(a, "-J", f.ProxyJump)
	}
	if f.Port != 0 {
		a = append(a, "-p", strconv.Itoa(f.Port))
	}
	if f.User != "" {
		a = append(a, "-l", f.User)
	}

	for _, o := range f.Options {
		a = append(a, "-o", o)
	}

	if f.Transport != "" {
		a = append(a, "--transport", f.Transport)
	}

	for _, o := range f.TransportOptions {
		a = append(a, "--transport-option", o)
	}

	return a
}

// ParseFlags is the inverse of Args: it parses arguments that Args returned.
func ParseFlags(args []string) (Flags, error) {
	var f Flags
	if len(args)%2 != 0 {
		return f, fmt.Errorf("cannot read recorded ssh flags: %q has no value", args[len(args)-1])
	}

	for i := 0; i < len(args); i += 2 {
		v := args[i+1]
		switch args[i] {
		case "-F":
			f.ConfigFile = v
		case "-i":
			f.IdentityFiles = append(f.IdentityFiles, v)
		case "-J":
			f.ProxyJump = v
		case "-p":
			n, err := strconv.Atoi(v)
			if err != nil || n < 1 || n > 65535 {
				return f, fmt.Errorf("cannot read recorded ssh flags: invalid port %q", v)
			}
			f.Port = n
		case "-l":
			f.User = v
		case "-o":
			f.Options = append(f.Options, v)
		case "--transport":
			f.Transport = v
		case "--transport-option":
			f.TransportOptions = append(f.TransportOptions, v)
		default:
			return f, fmt.Errorf("cannot read recorded ssh flags: unknown flag %q", args[i])
		}
	}

	return f, nil
}

// WithAbsolutePaths returns the flags with absolute file names. Names that ssh expands itself
// stay unchanged.
func (f Flags) WithAbsolutePaths() Flags {
	absolute := func(name string) string {
		if name == "" || strings.ContainsRune("~%$", rune(name[0])) || isNone(name) {
			return name
		}
		if abs, err := filepath.Abs(name); err == nil {
			return abs
		}
		return name
	}

	f.ConfigFile = absolute(f.ConfigFile)
	ids := make([]string, len(f.IdentityFiles))
	for i, id := range f.IdentityFiles {
		ids[i] = absolute(id)
	}

	if len(ids) > 0 {
		f.IdentityFiles = ids
	}

	return f
}
