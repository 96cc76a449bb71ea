package operator

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/BurntSushi/toml"
	"github.com/urfave/cli/v2"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/textfile"
)

// CommonFlags returns the flags that every fleet command accepts.
func CommonFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "plane", Usage: "`URL` of the plane (default: the plane of the last login)", EnvVars: []string{"FLEET_PLANE"}},
		&cli.StringFlag{Name: "ca-pin", Usage: "`sha256:HEX` of the plane's root key, as printed by planed init; use the word system if the plane has a public certificate", EnvVars: []string{"FLEET_CA_PIN"}},
		&cli.StringFlag{Name: "token-file", Usage: "private `FILE` with an automation token, to use instead of a login session", EnvVars: []string{"FLEET_TOKEN_FILE"}},
		&cli.BoolFlag{Name: "no-input", Usage: "never prompt; instead, fail and name the flag that is needed", EnvVars: []string{"FLEET_NO_INPUT"}},
		&cli.BoolFlag{Name: "no-mux", Usage: "share no SSH connection with other commands", EnvVars: []string{"FLEET_NO_MUX"}},
		command.ChoiceFlag("updates", "`WHEN` to update machines automatically: on-connect, notice or never", UpdatesOnConnect, []string{"FLEET_UPDATES"},
			UpdatesOnConnect, UpdatesNotice, UpdatesNever),
		&cli.BoolFlag{Name: "verbose", Aliases: []string{"v"}, Usage: "print more details on standard error", EnvVars: []string{"FLEET_VERBOSE"}},
	}
}

// Values of --updates. They apply when a person connects to a machine whose agent is older than
// the newest artifact on the person's computer (R4).
const (
	UpdatesOnConnect = "on-connect" // update the machine, unless a session runs there
	UpdatesNotice    = "notice"     // only report that a newer version exists
	UpdatesNever     = "never"
)

// file is the schema of config.toml. Each key sets the corresponding flag: for example, ca_pin sets --ca-pin.
type file struct {
	Plane     *string `toml:"plane"`
	CAPin     *string `toml:"ca_pin"`
	TokenFile *string `toml:"token_file"`
	NoInput   *bool   `toml:"no_input"`
	Verbose   *bool   `toml:"verbose"`
	NoMux     *bool   `toml:"no_mux"`
	Parallel  *int    `toml:"parallel"`
	Updates   *string `toml:"updates"`
}

// LoadSettings reads the configuration files and returns their values by flag name. A missing
// file is not an error, but an unknown key is.
func LoadSettings(d Dirs) (map[string]string, error) {
	values, _, err := readSettings(d)
	return values, err
}

// readSettings is like LoadSettings, and also returns the file that each value comes from.
func readSettings(d Dirs) (values, from map[string]string, err error) {
	values, from = map[string]string{}, map[string]string{}
	files := d.ConfigFiles()
	for i := len(files) - 1; i >= 0; i-- {
		b, err := textfile.ReadFile(files[i], 1<<20)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if errors.Is(err, fs.ErrPermission) {
			return nil, nil, unreadableSettings(d, files[i], err)
		}
		if err != nil {
			return nil, nil, fmt.Errorf("cannot read configuration: %w", err)
		}
		var f file
		meta, err := toml.Decode(string(b), &f)
		if err != nil {
			return nil, nil, fault.Usagef("cannot read configuration: %s: %s", files[i], err)
		}
		if unknown := meta.Undecoded(); len(unknown) > 0 {
			return nil, nil, fault.Usagef("cannot read configuration: %s: unknown key %q", files[i], unknown[0].String())
		}
		set := func(name string, v *string) {
			if v != nil {
				values[name], from[name] = *v, files[i]
			}
		}
		set("plane", f.Plane)
		set("ca-pin", f.CAPin)
		if f.TokenFile != nil && strings.HasPrefix(*f.TokenFile, "~/") && d.home() != "" {
			*f.TokenFile = filepath.Join(d.home(), (*f.TokenFile)[2:])
		}
		set("token-file", f.TokenFile)
		set("updates", f.Updates)
		for name, v := range map[string]*bool{"no-input": f.NoInput, "verbose": f.Verbose, "no-mux": f.NoMux} {
			if v != nil {
				set(name, new(strconv.FormatBool(*v)))
			}
		}
		if f.Parallel != nil {
			set("parallel", new(strconv.Itoa(*f.Parallel)))
		}
	}
	return values, from, nil
}

// unreadableSettings returns the error for an unreadable configuration file. The hint names the file or
// directory that blocks access.
func unreadableSettings(d Dirs, path string, err error) error {
	for !Exists(path) && path != "/" {
		path = filepath.Dir(path)
	}
	f := fault.New(fault.Failure, fault.CodeFailure, "cannot read configuration: %w", err)
	if d.home() != "" && strings.HasPrefix(path, d.home()+"/") {
		return f.WithHint("if %s was created by a command run with sudo, run: sudo chown -R %d %s", path, d.UID, command.Quote(path))
	}
	return f.WithHint("your account needs read access to %s", path)
}

// SSHFlags returns the ssh flags that every command with a HOST argument accepts.
func SSHFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "F", Usage: "ssh configuration `FILE`"},
		&cli.StringSliceFlag{Name: "i", Usage: "identity `FILE`; may be given more than once"},
		&cli.StringFlag{Name: "J", Usage: "jump `HOST`"},
		&cli.IntFlag{Name: "p", Usage: "`PORT`"},
		&cli.StringSliceFlag{Name: "o", Usage: "ssh configuration `OPTION`; may be given more than once"},
	}
}

// SSHOptions returns the values of SSHFlags, with all paths made absolute. The values are stored in links,
// which must work from any directory.
func SSHOptions(c *command.Call) sshconfig.Flags { return SSHOptionsAsGiven(c).Absolute() }

// SSHOptionsAsGiven returns the values of SSHFlags with paths as they were typed.
func SSHOptionsAsGiven(c *command.Call) sshconfig.Flags {
	return sshconfig.Flags{ConfigFile: c.String("F"), Identities: c.StringSlice("i"), Jump: c.String("J"), Port: c.Int("p"), Options: c.StringSlice("o")}
}
