package wire_test

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
	"fleet.example/fleet/core/wire"
)

// The golden files show every change to a document. Only new fields are allowed.
func TestDocumentsKeepTheirFields(t *testing.T) {
	golden.Documents(t, map[string]any{
		"agent":             wire.AgentStatus{Schema: wire.SchemaAgent},
		"agent-facts":       wire.AgentFacts{Schema: wire.SchemaAgentFacts},
		"audit":             wire.Audit{Schema: wire.SchemaAudit},
		"check-answer":      wire.CheckAnswer{},
		"check-body":        wire.CheckBody{},
		"copy":              wire.Copy{Schema: wire.SchemaCopy},
		"credential":        wire.Credential{Schema: wire.SchemaCredential},
		"error":             wire.CLIError{Schema: wire.SchemaError},
		"findings":          wire.Findings{Schema: wire.SchemaFindings},
		"forward":           wire.Forward{Schema: wire.SchemaForward},
		"identity":          wire.Identity{Schema: wire.SchemaIdentity},
		"install":           wire.Install{Schema: wire.SchemaInstall},
		"log":               wire.Log{Schema: wire.SchemaLog},
		"log-receipt":       wire.LogReceipt{},
		"probed":            wire.Probed{Schema: wire.SchemaProbed},
		"machine":           wire.Machine{Schema: wire.SchemaMachine},
		"overview":          wire.Overview{Schema: wire.SchemaOverview},
		"notification":      wire.Notification{Schema: wire.SchemaNotification},
		"words":             wire.Words{Schema: wire.SchemaWords},
		"resolved":          wire.Resolved{Schema: wire.SchemaResolved},
		"order":             wire.OrderRecord{Schema: wire.SchemaOrder},
		"orders":            wire.Orders{Schema: wire.SchemaOrders, Orders: []wire.OrderRecord{}},
		"order-text":        wire.Order{Schema: wire.SchemaOrderText},
		"order-submission":  wire.OrderSubmission{},
		"order-claim":       wire.OrderClaim{},
		"order-offer":       wire.OrderOffer{},
		"order-report":      wire.OrderReport{},
		"person":            wire.Person{Schema: wire.SchemaPerson},
		"person-changed":    wire.PersonChanged{Schema: wire.SchemaPersonChanged},
		"persons":           wire.Persons{Schema: wire.SchemaPersons},
		"plane":             wire.Plane{Schema: wire.SchemaPlane},
		"mux":               wire.Mux{Schema: wire.SchemaMux},
		"enroll":            wire.EnrollRequest{},
		"enroll-answer":     wire.EnrollAnswer{},
		"enroll-poll":       wire.EnrollPollAnswer{},
		"enrolled":          wire.Enrolled{Schema: wire.SchemaEnrolled},
		"enrollment":        wire.Enrollment{Schema: wire.SchemaEnrollment},
		"registered":        wire.Registered{Schema: wire.SchemaRegistered},
		"refusal":           wire.Error{},
		"rotate":            wire.RotateRequest{},
		"rotate-answer":     wire.RotateAnswer{},
		"material":          wire.Material{Schema: wire.SchemaMaterial},
		"material-rotation": wire.MaterialRotation{Schema: wire.SchemaMaterialRotation},
		"rotation-request":  wire.RotationRequest{},
		"rotation":          wire.Rotation{Schema: wire.SchemaRotation},
		"service":           wire.ServiceRecord{Schema: wire.SchemaService},
		"proxy":             wire.Proxy{Schema: wire.SchemaProxy},
		"signers":           wire.Signers{Schema: wire.SchemaSigners},
		"session":           wire.Session{Schema: wire.SchemaSession},
		"statement":         wire.Statement{Schema: wire.SchemaStatement},
		"test":              wire.Test{Schema: wire.SchemaTest},
		"token":             wire.Token{Schema: wire.SchemaToken},
		"tree":              wire.TreeRequest{},
		"workspace":         wire.Workspace{Schema: wire.SchemaWorkspace},
		"workspaces":        wire.Workspaces{Schema: wire.SchemaWorkspaces, Workspaces: []wire.Workspace{}},
		"workspace-removed": wire.WorkspaceRemoved{Schema: wire.SchemaWorkspace},
		"watch-event":       wire.WatchEvent{Schema: wire.SchemaWatch},
		"web-link":          wire.WebLink{Schema: wire.SchemaWebLink},
	})
}
