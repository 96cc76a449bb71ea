package setup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/alertkind"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/destination"
)

const (
	destinationsOption     = "notify-destinations"
	destinationsFile       = "/etc/fleet-notify/destinations.json"
	destinationsDropIn     = "/etc/systemd/system/planed.service.d/setup-destinations.conf"
	destinationsDropInText = "# Written by planed setup.\n[Service]\nEnvironment=PLANED_NOTIFY_DESTINATIONS=" + destinationsFile + "\n"
)

func loadDestinations() ([]destination.Destination, error) {
	if !exists(destinationsFile) {
		return nil, nil
	}
	return destination.Load(destinationsFile)
}

// configureDestination adds, replaces or removes the destination for NotifyOptions.Labels, and keeps all others.
func (inst *installer) configureDestination(ctx context.Context) error {
	account, err := inst.ensurePlaneAccount(ctx)
	if err != nil {
		return err
	}

	options, err := readPlaneOptions(ctx, account)
	if err != nil {
		return err
	}
	if own := options.get(destinationsOption); own != "" && own != destinationsFile {
		return fault.New(fault.Refused, wire.CodeConflict, "the plane reads its destinations from %s, as set in your own options", own).
			WithHint("edit that file, or remove --%s with systemctl edit planed", destinationsOption)
	}

	all, err := loadDestinations()
	if err != nil {
		return err
	}

	d := inst.Notify.destination()
	others := slices.DeleteFunc(slices.Clone(all), func(old destination.Destination) bool { return old.Selector() == d.Selector() })
	existed := len(others) < len(all)
	if inst.Notify.TurnOff {
		if !existed {
			return fault.New(fault.NotFound, wire.CodeNotFound, "there is no destination for %s", d.Selector()).
				WithHint("to list the destinations, run: sudo %sstatus", alertkind.RunAsPlanePrefix)
		}
		return inst.saveDestinations(ctx, account, others, "removed the destination for "+d.Selector())
	}

	if len(others) >= destination.MaxCount {
		return fault.New(fault.Refused, wire.CodeConflict, "the plane already has %d destinations, which is the limit", len(others)).
			WithHint("remove one with --for and --no-notify")
	}
	if d.MailTo != "" && d.SMTPURL == "" {
		if d, err = inst.withMainSMTPSettings(ctx, account, options, d); err != nil {
			return err
		}
	}
	if err := inst.testDestination(ctx, account, options, d); err != nil {
		return err
	}

	all = append(others, d)
	slices.SortFunc(all, func(a, b destination.Destination) int { return strings.Compare(a.Selector(), b.Selector()) })
	if existed {
		return inst.saveDestinations(ctx, account, all, "replaced the destination for "+d.Selector())
	}
	return inst.saveDestinations(ctx, account, all, "added a destination for "+d.Selector())
}

// withMainSMTPSettings copies the server, the sender and the login, so that the destination outlives a change of the main one.
func (inst *installer) withMainSMTPSettings(
	ctx context.Context, account *syscall.Credential, options planeOptions, d destination.Destination,
) (destination.Destination, error) {
	d.SMTPURL = envFileValue(options.envText, "NOTIFY_SMTP")
	if d.SMTPURL == "" {
		return d, fault.Usagef("--mail-to requires --smtp, because the plane has no mail settings to copy").
			WithHint("add --smtp smtps://HOST and --mail-from ADDRESS; to log in, also add --smtp-password-file FILE")
	}
	d.MailFrom = cmp.Or(inst.Notify.MailFrom, envFileValue(options.envText, "NOTIFY_FROM"), d.MailTo)

	netrc := envFileValue(options.envText, "NOTIFY_NETRC")
	if netrc == "" {
		return d, nil
	}

	login, err := readAs(ctx, account, netrc)
	if err != nil {
		return d, fault.Of(fmt.Errorf("cannot copy the plane's mail login: %w", err)).WithHint("add --smtp and --smtp-password-file")
	}
	d.Netrc = secret.FromString(string(login))
	return d, nil
}

func (inst *installer) testDestination(
	ctx context.Context, account *syscall.Credential, options planeOptions, d destination.Destination,
) error {
	doc := wire.ScopedNotification{
		Schema: wire.SchemaScopedNotification, Event: wire.NotifyTest, NoticedAt: wire.Time{Time: time.Now()},
		Summary: "this is a test message from fleet",
	}
	argv, env := d.Command(options.environment())
	if err := runTestMessage(ctx, account, argv, env, doc, doc.Summary); err != nil {
		return errTestMessage(err)
	}

	inst.ReportStep("notify", "sent a test message to %s", inst.Notify.describeRecipient())
	return nil
}

// saveDestinations restarts the plane if they change. The drop-in never names a missing file, even after an interruption.
func (inst *installer) saveDestinations(
	ctx context.Context, account *syscall.Credential, all []destination.Destination, outcome string,
) error {
	var err error
	if len(all) == 0 {
		err = inst.removeDestinationFiles(ctx)
	} else {
		err = inst.writeDestinationFiles(ctx, account, all)
	}
	if err != nil {
		return err
	}

	if _, err := planeUnit.enableAndStart(ctx); err != nil {
		return err
	}

	inst.ReportStep("notify", "%s", outcome)
	return nil
}

func (inst *installer) removeDestinationFiles(ctx context.Context) error {
	inst.backupIsOutdated = true
	if err := planeUnit.stopAndWriteIfChanged(ctx, destinationsDropIn, ""); err != nil {
		return err
	}
	return removeIfPresent(destinationsFile)
}

func (inst *installer) writeDestinationFiles(ctx context.Context, account *syscall.Credential, all []destination.Destination) error {
	text, err := destination.Encode(all)
	if err != nil {
		return err
	}

	if old, _ := readAs(ctx, account, destinationsFile); string(old) != string(text) { // a missing file counts as changed
		inst.backupIsOutdated = true
		if err := planeUnit.systemctl(ctx, "stop"); err != nil {
			return err
		}

		file := hostFile{Path: destinationsFile, Mode: 0o400, FileOfPlaneAccount: true}
		if err := file.install(ctx, text, account); err != nil {
			return err
		}
	}

	return planeUnit.stopAndWriteIfChanged(ctx, destinationsDropIn, destinationsDropInText)
}
