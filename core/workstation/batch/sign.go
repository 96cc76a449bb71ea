package batch

import (
	"context"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
)

// Key is the user's SSH key.
type Key interface {
	// NeedsTouch reports whether the user must touch the key for each signature.
	NeedsTouch() (bool, error)
	PublicKey() (ssh.PublicKey, error)
	Sign(message []byte, namespace string) ([]byte, error)
}

// signedText is a text and its signature. To save touches of a security key, many texts usually share one signature over a
// hash tree, and this text is then leaf "leafIndex" of "tree". If tree is nil, the signature covers "text" alone.
type signedText struct {
	text      []byte
	hashTree  *orderformat.BatchTree
	leafIndex int
	signature []byte
}

// textWithProof returns the signed data to encrypt: the text, plus its proof of membership if it is part of a tree.
func (s signedText) textWithProof() []byte {
	if s.hashTree == nil {
		return s.text
	}
	return s.hashTree.LeafWithProof(s.leafIndex)
}

// signOrders builds and signs the orders. One signature covers all agents that support batches, and each older agent
// needs its own.
func (p *Plan) signOrders(ctx context.Context, pending []*PendingOrder, now time.Time) error {
	var together, alone []*PendingOrder
	for _, po := range pending {
		po.plaintextOrder = buildOrder(po, p.request.RetryRound, now)
		if err := po.plaintextOrder.Check(); err != nil {
			return fault.Usagef("%w", err)
		}
		if po.agent.PredatesBatches {
			alone = append(alone, po)
		} else {
			together = append(together, po)
		}
	}

	if err := p.attachMemberLists(ctx, pending); err != nil {
		return err
	}

	c := p.client
	touch, err := c.SigningKey.NeedsTouch()
	if err != nil {
		return err
	}

	if err := p.setAuthorEnvVar(pending); err != nil {
		return err
	}

	c.warnOfKeyExpiry(ctx, pending, now)
	if err := p.uploadAndAddURLs(ctx, together); err != nil {
		return err
	}
	if err := p.checkOutputCanArrive(pending); err != nil {
		return err
	}

	for _, po := range pending {
		if po.signed.text, err = po.plaintextOrder.TextToSign(); err != nil {
			return fault.Usagef("%w", err)
		}
	}

	if err := p.draftTeamRecords(now); err != nil {
		return err
	}
	if touches := len(alone) + min(len(together), 1); touch && touches > 1 {
		c.Progress.Notef(
			"fleet: you will need to touch your security key %d times, because an older agent requires a separate signature for each order", touches)
	}
	if err := c.signTogether(together, "the order for", touch, p.teamRecordDrafts...); err != nil {
		return err
	}

	for _, po := range alone {
		if err := ctx.Err(); err != nil {
			return err
		}
		if touch {
			c.Progress.Notef("touch your security key to sign the order for %s", po.DisplayName())
		}
		if po.signed.signature, err = c.SigningKey.Sign(po.signed.text, wire.NamespaceOrder); err != nil {
			return err
		}
	}

	return ctx.Err()
}

// signTogether signs all the orders' texts and the team's records with one signature. "what" completes the prompt
// "touch your security key to sign …".
func (c *Client) signTogether(pending []*PendingOrder, what string, touch bool, drafts ...*recordDraft) error {
	if len(pending) == 0 {
		return nil
	}

	var leaves []*signedText
	for _, po := range pending {
		leaves = append(leaves, &po.signed)
	}

	for _, d := range drafts {
		leaves = append(leaves, &d.signed)
	}

	texts := make([][]byte, len(leaves))
	for i, leaf := range leaves {
		texts[i] = leaf.text
	}

	tree, err := orderformat.NewBatchTree(texts)
	if err != nil {
		return err
	}
	if touch {
		c.Progress.Notef("touch your security key to sign %s %s", what, phrase.CountWithNoun(len(pending), "machine", "machines"))
	}

	signature, err := c.SigningKey.Sign(tree.MessageToSign(), wire.NamespaceBatch)
	if err != nil {
		return err
	}

	for i, leaf := range leaves {
		*leaf = signedText{hashTree: tree, leafIndex: i, signature: signature}
	}

	return nil
}
