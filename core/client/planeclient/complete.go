package planeclient

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
)

// hasRequiredFields reports whether a successful response has its required fields. A server that is not a plane, or a
// faulty plane, could answer {}. fleet must not store or show the missing values as if they were empty.
func hasRequiredFields(out any) bool {
	switch a := out.(type) {
	case *wire.Version:
		return a.Schema == wire.SchemaVersion
	case *wire.ChallengeAnswer:
		return a.Nonce != ""
	case *wire.LoginAnswer:
		return a.SessionToken != "" && a.Person != "" && a.Role != "" && !a.ExpiresAt.IsZero()
	case *wire.Whoami:
		return a.Schema == wire.SchemaWhoami && a.Name != ""
	case *wire.AdmitAnswer:
		return wire.IsMachineID(a.Machine) && a.Status != ""
	case *wire.Machine: // validate the ID and name, because they end up in hints that people paste into a shell
		return wire.IsMachineID(a.ID) && !strings.HasPrefix(a.Name, "-")
	case *wire.Machines:
		return a.Schema == wire.SchemaMachines
	case *wire.OrderRecord: // validate the ID, because it ends up in hints that people paste into a shell
		return wire.IsOrderID(a.ID) && wire.IsMachineID(a.Machine) && a.State != ""
	case *wire.Batch: // the ID ends up in hints too
		return wire.IsOrderID(a.ID) && a.State != ""
	case *wire.Batches:
		return a.Schema == wire.SchemaBatches && !slices.ContainsFunc(a.Batches, func(b wire.Batch) bool { return !hasRequiredFields(&b) })
	case *wire.ReleaseReport:
		return a.Latest != nil && a.Machines != nil
	case *wire.Words:
		return a.Schema == wire.SchemaWords
	case *wire.Resolved:
		return a.Schema == wire.SchemaResolved
	case *wire.Events:
		return a.Schema == wire.SchemaEvents
	case *wire.Overview:
		return a.Schema == wire.SchemaOverview
	case *wire.Orders:
		return a.Schema == wire.SchemaOrders
	case *wire.DeleteAnswer:
		return wire.IsMachineID(a.Machine)
	case *wire.Audit:
		return a.Schema == wire.SchemaAudit
	case *wire.PersonInvited:
		return a.InvitationSecret != ""
	case *wire.WebLink:
		return a.SignInURL != ""
	case *wire.EnrollAnswer:
		return a.Code != "" && a.ApprovalURL != "" && a.ExpiresS > 0
	case *wire.EnrollPollAnswer:
		return a.Status == wire.EnrollWaiting || a.Status == wire.EnrollApproved || a.Status == wire.EnrollTaken
	case *wire.Enrollment:
		return a.Schema == wire.SchemaEnrollment
	case *wire.Enrolled:
		return a.Schema == wire.SchemaEnrolled
	case *wire.Person:
		return a.Name != ""
	case *wire.Persons:
		return a.Schema == wire.SchemaPersons
	case *wire.PersonChanged:
		return a.Schema == wire.SchemaPersonChanged
	case *wire.TokenCreated:
		return a.Secret != ""
	case *wire.MaterialRotation:
		return a.Schema == wire.SchemaMaterialRotation && a.Kind != "" && a.State != ""
	case *wire.Tokens:
		return a.Schema == wire.SchemaTokens
	}

	return true
}
