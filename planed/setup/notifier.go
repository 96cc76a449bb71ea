package setup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/planed/destination"
)

const (
	notifySettings   = "/etc/fleet-notify/settings"
	notifyNetrc      = "/etc/fleet-notify/netrc"
	notifyDropIn     = "/etc/systemd/system/planed.service.d/setup-notify.conf" // it is read after an administrator's override.conf
	notifyDropInText = "# Written by planed setup.\n[Service]\nEnvironmentFile=" + notifySettings + "\n"
)

// checkNotifyPrerequisites comes before all changes.
func (inst *installer) checkNotifyPrerequisites(ctx context.Context) error {
	if !inst.Notify.isEnabled() && !inst.Notify.TurnOff {
		return nil
	}
	if _, err := exec.LookPath("curl"); err != nil && inst.Notify.isEnabled() {
		return fault.New(fault.NotFound, wire.CodeNotFound, "notifications require curl").WithHint("install the curl package, then run this command again")
	}

	options := planeOptions{commandLine: planeUnit.property(ctx, "ExecStart")}
	if program := options.commandLineValue("notify"); program != "" && !inst.Notify.isScoped() {
		return fault.New(fault.Refused, wire.CodeConflict, "the planed unit sets --notify %s, which would override these settings", program).
			WithHint("remove that flag with systemctl edit planed, and run this command again")
	}

	return nil
}

// configureNotifier replaces the settings only after they have delivered a test message.
func (inst *installer) configureNotifier(ctx context.Context) error {
	if inst.Notify.isScoped() {
		return inst.configureDestination(ctx)
	}
	if inst.Notify.TurnOff {
		return inst.removeNotifier(ctx)
	}
	if !inst.Notify.isEnabled() {
		return nil
	}

	account, err := inst.ensurePlaneAccount(ctx)
	if err != nil {
		return err
	}

	program, err := installNotifyScript(inst.Notify.scriptName())
	if err != nil {
		return err
	}

	if err := inst.sendTestMessage(ctx, account, program); err != nil {
		return errTestMessage(err)
	}

	inst.ReportStep("notify", "sent a test message to %s", inst.Notify.describeRecipient())
	if err := inst.saveNotifySettings(ctx, account, program); err != nil {
		return err
	}

	_, err = planeUnit.enableAndStart(ctx)
	return err
}

// saveNotifySettings stops the plane if its variables change.
func (inst *installer) saveNotifySettings(ctx context.Context, account *syscall.Credential, program string) error {
	settings := "# Written by planed setup.\nPLANED_NOTIFY=" + program + "\n"
	for _, variable := range inst.Notify.scriptEnv(notifyNetrc) {
		settings += strings.Replace(variable, "=", "='", 1) + "'\n"
	}

	oldSettings, err := readFileOrEmpty(notifySettings)
	if err != nil {
		return err
	}
	oldNetrc, err := readFileOrEmpty(notifyNetrc)
	if err != nil {
		return err
	}

	// A webhook that was set up without grouping may parse one event for each machine.
	const grouped = "PLANED_NOTIFY_GROUP=true\n"
	isKnownWebhook := strings.Contains(oldSettings, "NOTIFY_URL='"+inst.Notify.Webhook.Reveal()+"'")
	staysUngrouped := isKnownWebhook && !strings.Contains(oldSettings, grouped)
	if !inst.Notify.Webhook.Empty() && !staysUngrouped {
		settings += grouped
	}

	inst.backupIsOutdated = settings != oldSettings || inst.Notify.netrcText() != oldNetrc
	if err := inst.writeOrRemoveNetrc(ctx, account, notifyNetrc); err != nil {
		return err
	}

	if settings != oldSettings {
		if err := planeUnit.systemctl(ctx, "stop"); err != nil {
			return err
		}
		if err := writePublicFile(notifySettings, []byte(settings), 0o600); err != nil {
			return err
		}
	}

	return planeUnit.stopAndWriteIfChanged(ctx, notifyDropIn, notifyDropInText)
}

func (inst *installer) writeOrRemoveNetrc(ctx context.Context, account *syscall.Credential, path string) error {
	if inst.Notify.SMTPPassword.Empty() {
		return removeIfPresent(path)
	}
	return hostFile{Path: path, Mode: 0o400, FileOfPlaneAccount: true}.install(ctx, []byte(inst.Notify.netrcText()), account)
}

func removeIfPresent(path string) error {
	if !exists(path) {
		return nil
	}
	return durable.Remove(path)
}

func (inst *installer) removeNotifier(ctx context.Context) error {
	inst.backupIsOutdated = exists(notifySettings)
	if err := planeUnit.stopAndWriteIfChanged(ctx, notifyDropIn, ""); err != nil {
		return err
	}

	if _, err := planeUnit.enableAndStart(ctx); err != nil {
		return err
	}
	if err := errors.Join(removeIfPresent(notifySettings), removeIfPresent(notifyNetrc)); err != nil {
		return err
	}

	options, err := inst.planeOptions(ctx)
	if err != nil {
		return err
	}

	switch program := options.get("notify"); {
	case program != "":
		inst.ReportStep("notify", "the plane still runs %s, as set in your own options", program)
	case options.get(destinationsOption) != "":
		inst.ReportStep("notify", "off, except for the destinations that were added with --for")
	default:
		inst.ReportStep("notify", "off")
	}

	return nil
}

// installNotifyScript returns the script's path. It prefers the package's copy, which upgrades keep up to date.
func installNotifyScript(name string) (string, error) {
	if packaged := "/usr/share/fleet/notify/" + name; exists(packaged) {
		return packaged, nil
	}
	path := "/usr/local/share/fleet/notify/" + name
	return path, writePublicFile(path, []byte(destination.Script(name)), 0o755)
}

// sendTestMessage runs the program with the plane's account and variables, which can name a proxy.
func (inst *installer) sendTestMessage(ctx context.Context, account *syscall.Credential, program string) error {
	const netrc = notifyNetrc + ".test"
	options, err := readPlaneOptions(ctx, account)
	if err != nil {
		return err
	}

	oldSettings, err := readFileOrEmpty(notifySettings)
	if err != nil {
		return err
	}

	// The new settings replace that file, so its variables must not affect the test.
	kept := slices.DeleteFunc(options.environment(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return strings.Contains(oldSettings, "\n"+name+"=")
	})

	if err := inst.writeOrRemoveNetrc(ctx, account, netrc); err != nil {
		return err
	}
	defer os.Remove(netrc)

	doc := wire.Notification{Schema: wire.SchemaNotification, Event: wire.NotifyTest, NoticedAt: wire.Time{Time: time.Now()}, PlaneURL: inst.plane.URL,
		Summary: inst.testSummary()}
	return runTestMessage(ctx, account, []string{program}, slices.Concat(kept, inst.Notify.scriptEnv(netrc)), doc, doc.Summary)
}

func (inst *installer) testSummary() string { return "this is a test message from " + inst.plane.URL }

func errTestMessage(err error) error {
	return fault.Of(fmt.Errorf("cannot send the test message: %w", err)).
		WithHint("the plane keeps its previous settings; correct the new ones and run this command again")
}

func runTestMessage[Doc wire.Notification | wire.ScopedNotification](
	ctx context.Context, account *syscall.Credential, argv, env []string, doc Doc, summary string,
) error {
	input, err := json.Marshal(doc)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	var stderr bytes.Buffer
	cmd := commandAs(ctx, account, argv...)
	cmd.Stderr = &stderr
	cmd.Stdin = strings.NewReader(string(input) + "\n")
	cmd.Env = []string{"PATH=/usr/local/bin:/usr/bin:/bin", "FLEET_EVENT=" + wire.NotifyTest, "FLEET_SUMMARY=" + summary}
	cmd.Env = append(cmd.Env, env...)
	if err := cmd.Run(); err != nil { // the error omits the arguments, which can hold a whole script
		return fmt.Errorf("%w: %s", err, strings.Join(strings.Fields(stderr.String()), " "))
	}
	return nil
}
