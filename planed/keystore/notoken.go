//go:build !cgo || !pkcs11

package keystore

import (
	"context"
	"crypto"

	"fleet.example/fleet/core/fault"
)

func openPKCS11Key(context.Context, string, bool) (crypto.Signer, error) {
	return nil, fault.New(fault.Failure, "pkcs11_unsupported", "this planed was built without PKCS #11 support and cannot open a key in a hardware token").
		WithHint("build planed with PKCS #11 support: make planed-pkcs11")
}
