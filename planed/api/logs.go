package api

import (
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/logtext"
	"fleet.example/fleet/core/text/redact"
	"fleet.example/fleet/planed/store"
)

// uploadLog handles POST /v1/uploads/logs (R16).
func (a *API) uploadLog(c *call) error {
	receipt, err := a.storeUploadedLog(c)
	switch {
	case err != nil:
		a.metrics.logUploads.refused.Inc()
	case receipt.Stored:
		a.metrics.logUploads.stored.Inc()
	default:
		a.metrics.logUploads.ignored.Inc()
	}
	return c.respondOrFail(receipt, err)
}

func (a *API) storeUploadedLog(c *call) (wire.LogReceipt, error) {
	from, q := a.requestFromMachine(c), c.r.URL.Query()
	if !a.Store.KnowsCredential(from.Machine, from.Presented) {
		return wire.LogReceipt{}, errUnauthorized
	}

	request, err := time.Parse(time.RFC3339, q.Get("request"))
	if err != nil {
		return wire.LogReceipt{}, badRequestf(`"request" must be a time such as 2026-01-02T03:04:05Z`)
	}

	did, err := a.Store.UploadLog(c.ctx(), store.LogUpload{MachineRequest: from, RequestedAt: request,
		DecodeContent: func() ([]byte, bool, error) {
			text, err := logtext.Decompress(c.body)
			if err != nil {
				return nil, false, badRequestf("%s", err)
			}
			packed, truncated := logtext.CompressTail([]byte(redact.Addresses(string(text)))) // R18
			return packed, truncated || q.Get("truncated") == "true", nil
		}})
	if err != nil {
		return wire.LogReceipt{}, err
	}

	a.attributeRetiringUse(c, from.Machine, did.CredentialValidity)
	return wire.LogReceipt{MachineID: from.Machine, Stored: did.Stored}, credentialRefusal(did.CredentialValidity, from.Machine)
}

// getUploadedLog handles GET /v1/machines/{id}/log.
func (a *API) getUploadedLog(c *call) error {
	id, err := c.pathMachineID()
	if err != nil {
		return err
	}

	log, err := a.Store.UploadedLog(c.ctx(), id, c.requester(), a.Now())
	if err != nil {
		return wrapMachineNotFound(err, id)
	}

	text, err := logtext.Decompress(log.Compressed)
	return c.respondOrFail(wire.Log{Schema: wire.SchemaLog, MachineID: id, RequestedAt: wire.Time{Time: log.RequestedAt},
		UploadedAt: wire.Time{Time: log.UploadedAt}, ExpiresAt: wire.Time{Time: log.UploadedAt.Add(wire.LogLifetime)},
		Truncated: log.Truncated, Text: string(text)}, err)
}
