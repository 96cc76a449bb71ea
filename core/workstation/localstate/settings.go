package localstate

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/BurntSushi/toml"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/text/textfile"
)

// settingsFile is the schema of config.toml. Each key sets the corresponding flag: for example, ca_pin sets --ca-pin.
type settingsFile struct {
	PlaneURL  *string `toml:"plane"`
	CAPin     *string `toml:"ca_pin"`
	TokenFile *string `toml:"token_file"`
	TeamDir   *string `toml:"team"`
	TeamPin   *string `toml:"team_pin"`
	TeamAdmin *string `toml:"team_admin"`
	NoInput   *bool   `toml:"no_input"`
	Verbose   *bool   `toml:"verbose"`
	NoMux     *bool   `toml:"no_mux"`
	Parallel  *int    `toml:"parallel"`
	Updates   *string `toml:"updates"`
	DetachKey *string `toml:"detach_key"`

	OneConnection *bool `toml:"one_connection"`
	NoBackupCopy  *bool `toml:"no_backup_copy"` // only fleet config has the flag

	Transports []transportTable `toml:"transport"` // has no corresponding flag
}

// SettingKeys returns the keys of config.toml.
func SettingKeys() (keys []string) {
	schema := reflect.TypeFor[settingsFile]()
	for field := range schema.Fields() {
		keys = append(keys, field.Tag.Get("toml"))
	}
	return keys
}

// transportTable is one [[transport]] table.
type transportTable struct {
	Name    string            `toml:"name"`
	Hosts   []string          `toml:"hosts"`
	Options map[string]string `toml:"options"`
}

func (t transportTable) rule() sshconfig.TransportRule {
	return sshconfig.TransportRule{Hosts: t.Hosts, Transport: sshconfig.Transport{Name: t.Name, Options: t.Options}}
}

// transportRules returns the rules of the user's configuration file, and then those of the system's.
func transportRules(d Dirs) ([]sshconfig.TransportRule, error) {
	var rules []sshconfig.TransportRule
	for _, path := range d.ConfigFiles() {
		f, err := readSettingsFile(d, path)
		if err != nil {
			return nil, err
		}
		for _, table := range f.Transports {
			rules = append(rules, table.rule())
		}
	}
	return rules, nil
}

// readSettingsFile reads and checks one configuration file. A missing file is empty.
func readSettingsFile(d Dirs, path string) (settingsFile, error) {
	var f settingsFile
	b, err := textfile.ReadDecoded(path, 1<<20)
	if errors.Is(err, fs.ErrNotExist) {
		return f, nil
	}
	if errors.Is(err, fs.ErrPermission) {
		return f, unreadableSettingsError(d, path, err)
	}
	if err != nil {
		return f, fmt.Errorf("cannot read configuration: %w", err)
	}

	meta, err := toml.Decode(string(b), &f)
	if err != nil {
		return f, fault.Usagef("cannot read configuration: %s: %s", path, err)
	}

	if unknown := meta.Undecoded(); len(unknown) > 0 {
		return f, fault.Usagef("cannot read configuration: %s: unknown key %q", path, unknown[0].String())
	}

	for _, table := range f.Transports {
		if err := table.rule().Check(); err != nil {
			return f, fault.Usagef("cannot read configuration: %s: %s", path, err)
		}
	}

	return f, nil
}

// LoadSettings reads the configuration files and returns their values by flag name. A missing
// file is not an error, but an unknown key is.
func LoadSettings(d Dirs) (map[string]string, error) {
	values, _, err := LoadSettingsWithSources(d)
	return values, err
}

// LoadSettingsWithSources is like LoadSettings, and also returns the file that each value comes from.
func LoadSettingsWithSources(d Dirs) (values, from map[string]string, err error) {
	values, from = map[string]string{}, map[string]string{}
	files := d.ConfigFiles()
	for _, file := range slices.Backward(files) {
		f, err := readSettingsFile(d, file)
		if err != nil {
			return nil, nil, err
		}

		set := func(name string, v *string) {
			if v != nil {
				values[name], from[name] = *v, file
			}
		}

		set("plane", f.PlaneURL)
		set("ca-pin", f.CAPin)
		for name, path := range map[string]*string{"token-file": f.TokenFile, "team": f.TeamDir} {
			if path != nil && strings.HasPrefix(*path, "~/") && d.home() != "" {
				*path = filepath.Join(d.home(), (*path)[2:])
			}
			set(name, path)
		}

		set("team-pin", f.TeamPin)
		set("team-admin", f.TeamAdmin)
		set("detach-key", f.DetachKey)
		set("updates", f.Updates)
		for name, v := range map[string]*bool{"no-input": f.NoInput, "verbose": f.Verbose, "no-mux": f.NoMux,
			"one-connection": f.OneConnection, "no-backup-copy": f.NoBackupCopy} {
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

// unreadableSettingsError returns the error for an unreadable configuration file. The hint names the file or
// directory that blocks access.
func unreadableSettingsError(d Dirs, path string, err error) error {
	for !Exists(path) && path != "/" {
		path = filepath.Dir(path)
	}
	f := fault.New(fault.Failure, fault.CodeFailure, "cannot read configuration: %w", err)
	if d.home() != "" && strings.HasPrefix(path, d.home()+"/") {
		return f.WithHint("if %s was created by a command run with sudo, run: sudo chown -R %d %s", path, d.UID, printable.ShellCommand(path))
	}
	return f.WithHint("your account needs read access to %s", path)
}
