package cli

import (
	"context"
	"os"
	"runtime"
	"strings"
	"time"

	"github.com/mdp/qrterminal/v3"

	"fleet.example/fleet/agentd/enroll"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// awaitApproval gets a credential with a code that a person approves.
func (e *enrollment) awaitApproval(ctx context.Context, roots string, request enroll.Request) (admissionResult, error) {
	gate, err := e.readGateToken()
	if err != nil {
		return admissionResult{}, err
	}

	options := planeclient.Options{URL: e.planeURL, RootsPEM: roots, Proxy: e.proxy.effectiveSetting(), IsJoiningMachine: true}
	if gate != nil {
		options.GateToken = secret.FromString(gate.Value)
	}

	client, err := planeclient.New(options)
	if err != nil {
		return admissionResult{}, err
	}
	defer client.Close()

	if e.opts.firstBootDir != "" {
		got, err := e.awaitImageApproval(ctx, client, roots, gate, request.InstallationID)
		return admissionResult{credential: got.CredentialDocument(e.planeURL, roots, gate), machineName: got.MachineName, owner: got.Owner}, err
	}

	host, _ := os.Hostname()
	request.AudienceKey, _ = e.orderAudienceKey() // a machine with a damaged journal of orders can still join with a short code
	request.ShowCode = e.printApprovalCode
	request.MachineReport = wire.EnrollReport{Host: host, Account: e.account.Name,
		OS: runtime.GOOS, Arch: runtime.GOARCH, Version: e.version, Scope: e.serviceScope}

	got, err := enroll.AwaitApproval(ctx, client, request)
	if err != nil {
		return admissionResult{}, err
	}

	return admissionResult{credential: got.CredentialDocument(e.planeURL, roots, gate),
		machineName: got.MachineName, owner: got.Owner, admitterKey: got.ApproverKey}, nil
}

// printApprovalCode prints the approval code and the URL. The URL omits the approval code, so a photo of the QR image does
// not reveal it.
func (e *enrollment) printApprovalCode(a wire.EnrollAnswer, code join.Code) {
	if !strings.HasPrefix(a.ApprovalURL, e.planeURL+"/") {
		a.ApprovalURL = e.planeURL + wire.PathApprovePage // ignore the URL in the response, which could point to another server
	}

	if e.JSONLines {
		doc := enrollDoc{Schema: schemaEnroll, Status: "waiting", Code: a.Code, ApprovalURL: a.ApprovalURL, ExpiresAt: &a.ExpiresAt}
		if code.IsLong() {
			doc.LongCode = code.RevealGrouped()
		}
		e.PrintJSON(doc)
	}

	if command.IsTerminal(e.Stderr) && !e.opts.noQR {
		qrterminal.GenerateHalfBlock(a.ApprovalURL, qrterminal.L, e.Stderr.Raw())
	}

	e.Notef("open  %s", a.ApprovalURL)
	e.Notef("code  %s   (or: fleet approve %s)", a.Code, code.RevealGrouped())
	if code.IsLong() {
		e.Notef("The long code also lets the approver send orders. Never enter it on a web page.")
	}
	e.Notef("The code is valid until %s. Waiting …", a.ExpiresAt.Local().Format(time.TimeOnly))
}
