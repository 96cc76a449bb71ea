package setup

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"

	"fleet.example/fleet/planed/restore"
)

const (
	auditFile       = "/var/log/fleet/audit.log"
	auditDropIn     = "/etc/systemd/system/planed.service.d/10-audit.conf" // an administrator's override.conf is read later
	auditDropInText = "# Written by planed setup.\n[Service]\nLogsDirectory=fleet\nEnvironment=PLANED_AUDIT_SINK=" + auditFile + "\n"
)

// planeOptions has the sources of the options of planed serve, as the unit gives them.
type planeOptions struct {
	commandLine string // as systemctl show prints ExecStart
	envText     string // lines, as in an EnvironmentFile
	configText  string // the text of the file in PLANED_CONFIG
}

var variableInUnit = regexp.MustCompile(`"[^"]*"|\S+`)

func readPlaneOptions(ctx context.Context, account *syscall.Credential) (o planeOptions, err error) {
	o.commandLine = planeUnit.property(ctx, "ExecStart")
	for _, variable := range variableInUnit.FindAllString(planeUnit.property(ctx, "Environment"), -1) {
		o.envText += strings.Trim(variable, `"`) + "\n"
	}

	for _, file := range planeUnit.environmentFiles(ctx) {
		text, err := readFileOrEmpty(file)
		if err != nil {
			return o, err
		}
		o.envText += text + "\n"
	}

	if file := o.get("config"); exists(file) {
		text, err := readAs(ctx, account, file)
		o.configText = string(text)
		return o, err
	}

	return o, nil
}

func (u unit) environmentFiles(ctx context.Context) (paths []string) {
	for line := range strings.Lines(u.property(ctx, "EnvironmentFiles")) {
		path, _, _ := strings.Cut(line, " (ignore_errors=")
		paths = append(paths, path)
	}
	return paths
}

// get returns the value of the flag with this name, or "".
func (o planeOptions) get(name string) string {
	variable := "PLANED_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
	return cmp.Or(o.commandLineValue(name), envFileValue(o.envText, variable), o.configValue(name))
}

// environment returns the unit's variables as NAME=VALUE.
func (o planeOptions) environment() (all []string) {
	for line := range strings.Lines(o.envText) {
		if name, _, found := strings.Cut(strings.TrimSpace(line), "="); found && !strings.ContainsAny(name, "#; ") {
			all = append(all, name+"="+envFileValue(o.envText, name))
		}
	}
	return all
}

// commandLineValue takes a value up to the next flag, because systemd prints the words without their quotes.
func (o planeOptions) commandLineValue(name string) string {
	expanded := os.Expand(o.commandLine, func(variable string) string { return envFileValue(o.envText, variable) })
	if found := regexp.MustCompile(` --?` + name + `[ =](.+?)( +-| +;|$)`).FindStringSubmatch(expanded); found != nil {
		return found[1]
	}
	return ""
}

func (o planeOptions) configValue(name string) string {
	for line := range strings.Lines(o.configText) {
		if key, value, _ := strings.Cut(line, "="); strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// withoutUntrustedConfig leaves out a file of settings that the plane's account could have written.
func (o planeOptions) withoutUntrustedConfig() planeOptions {
	if !isControlledOnlyByRoot(o.get("config")) {
		o.configText = ""
	}
	return o
}

// referencedFiles returns the paths of the files that the options name, and that the plane needs for its start.
func (o planeOptions) referencedFiles() (paths []string) {
	for _, name := range []string{"config", "notify", destinationsOption, "tls-cert", "tls-key",
		"pages-tls-cert", "pages-tls-key", "gate-token-file", "gate-token-secondary-file"} {
		path := o.get(name)
		switch {
		case path == "":
			continue
		case name == "notify" && !strings.Contains(path, "/"):
			path, _ = exec.LookPath(path) // a missing program is no file
		case name == "gate-token-file":
			paths = append(paths, filepath.Join("/", path)+".secondary")
		}
		paths = append(paths, filepath.Join("/", path))
	}

	return paths
}

// ensureAuditSink gives the plane an audit file, unless a person has chosen where the log goes.
func (inst *installer) ensureAuditSink(ctx context.Context) error {
	options, err := inst.planeOptions(ctx)
	switch {
	case err != nil:
		return err
	case options.configValue("audit-sink") != "": // our variable would hide it
		return planeUnit.stopAndWriteIfChanged(ctx, auditDropIn, "")
	case options.get("audit-sink") != "":
		return nil
	}

	if err := restore.SetAside(auditFile, ".old"); err != nil { // the plane does not start with a file that its log does not continue
		return err
	}
	if err := planeUnit.stopAndWriteIfChanged(ctx, auditDropIn, auditDropInText); err != nil {
		return err
	}

	inst.ReportStep("audit", "the plane copies its audit log to %s", auditFile)
	return nil
}

func (inst *installer) planeOptions(ctx context.Context) (planeOptions, error) {
	account, err := inst.ensurePlaneAccount(ctx)
	if err != nil {
		return planeOptions{}, err
	}
	return readPlaneOptions(ctx, account)
}
