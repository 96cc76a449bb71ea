package depot

import (
	"fmt"
	"io"

	"filippo.io/age"

	"fleet.example/fleet/core/protocol/machinekey"
)

// Seal returns the object's bytes. The readers are public age keys (see MarkAcceptsCompression). "last" ends the stream.
func (o Object) Seal(readers []string, body []byte, last bool) ([]byte, error) {
	return o.SealSigned(MachineSigner{}, readers, body, last)
}

// SealSigned is like Seal, and adds a machine's signature.
func (o Object) SealSigned(by MachineSigner, readers []string, body []byte, last bool) ([]byte, error) {
	return new(Sealer).sealInto(nil, o, by, readers, body, last)
}

// Sealer seals one object after another, and reuses the memory that compression needs. It keeps no reference to a body. The zero
// value is ready for use. It is not safe for concurrent use.
type Sealer struct{ compressor compressor }

// SealTo writes the bytes that Object.SealSigned would return, without holding them in memory.
func (s *Sealer) SealTo(out io.Writer, o Object, by MachineSigner, readers []string, body []byte, last bool) error {
	plain, err := s.prepare(o, by, readers, body, last)
	if err != nil {
		return err
	}
	return plain.encryptTo(out)
}

// sealInto is like Object.SealSigned, and takes the result's memory from a pool.
func (s *Sealer) sealInto(objects *BufferPool, o Object, by MachineSigner, readers []string, body []byte, last bool) ([]byte, error) {
	plain, err := s.prepare(o, by, readers, body, last)
	if err != nil {
		return nil, err
	}

	out := objects.take(len(plain.body) + minQuotaCost)
	if err := plain.encryptTo(out); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

// plainObject is an object that is compressed and signed, but not yet encrypted.
type plainObject struct {
	Object
	recipients  []age.Recipient
	flags, body []byte
}

// prepare's result is valid until the next call.
func (s *Sealer) prepare(o Object, by MachineSigner, readers []string, body []byte, last bool) (*plainObject, error) {
	readers, mayCompress := stripCompressionMark(readers)
	recipients, err := recipientsOf(readers)
	if err != nil {
		return nil, err
	}

	flags := []byte{0}
	if last {
		flags[0] = flagLastObject
	}

	if mayCompress {
		if compressed := s.compressor.compressIfWorthwhile(body, o.Stream); compressed != nil {
			flags[0] |= flagCompressed
			body = compressed
		}
	}

	if by.Key != nil {
		signature, err := by.Key.Sign(machinekey.Object, by.Machine, o.signedMessage(flags, body))
		if err != nil {
			return nil, err
		}
		recipients = append(recipients, &signatureStanza{signature})
	}

	return &plainObject{Object: o, recipients: recipients, flags: flags, body: body}, nil
}

// encryptTo writes the object's bytes, which end with their HMAC.
func (p *plainObject) encryptTo(out io.Writer) error {
	mac := p.newMAC()
	w, err := age.Encrypt(io.MultiWriter(out, mac), p.recipients...)
	if err == nil {
		_, err = w.Write(p.flags)
	}
	if err == nil {
		_, err = w.Write(p.body)
	}
	if err == nil {
		err = w.Close()
	}
	if err != nil {
		return fmt.Errorf("cannot encrypt for the depot: %w", err)
	}

	_, err = out.Write(mac.Sum(nil))
	return err
}

func recipientsOf(readers []string) ([]age.Recipient, error) {
	recipients := make([]age.Recipient, len(readers))
	for i, reader := range readers {
		//lint:ignore SA1019 released programs accept only X25519 keys
		recipient, err := age.ParseX25519Recipient(reader)
		if err != nil {
			return nil, fmt.Errorf("cannot encrypt for the depot: %w", err)
		}
		recipients[i] = recipient
	}
	return recipients, nil
}
