// Package join lets a user and a machine without SSH exchange what orders need, through a plane that neither trusts.
//
// The user needs the machine's encryption key and audience (an orderformat.AudienceKey), and the machine needs the user's
// public key. Both sides share a secret that the plane never sees. It travels in an admission file (Admission), or from the
// machine's screen in the second part of a long code (Code).
//
// # Invariant
//
// A workstation accepts an encryption key, and a machine accepts a signer, only from a holder of the secret. The plane can
// withhold an encrypted value, but cannot read it, alter it, or move it to another machine.
//
// Each purpose has its own AES-256-GCM key, which HKDF-SHA-256 derives from the secret. Each secret serves one machine,
// except that of an image.
//
// In a team, the file also has one-time keys (OneTimeKeys). Members send their first orders to these, and accept the
// machine's own keys only with their signature.
//
// The copies of a disk image share one secret (ImageKey). It proves only that an ApprovalRequest comes from that image, and so it
// carries no signer: a copy takes its signers from the team's chain.
//
// # Codes, files and images (R7)
//
//   - The short code has 40 random bits, lasts 10 minutes, and only identifies the request. It never appears in a URL or
//     QR code. Expired, denied, used and unknown codes get identical responses and timing.
//   - The machine generates its own secret and sends only the digest. It collects the approval once, using a 256-bit
//     secret that only it knows. If fleet install shows the code, the workstation generates the secret and delivers it as
//     in R1.
//   - The long code adds 100 bits to the short one. A mistyped long code admits nothing.
//   - The machine accepts a one-time key until 31 days after the admission expires, and only while it has its original
//     journal.
//   - If several copies of an image have identical keys and hardware, the approved one joins with a secret generated
//     after approval. The others generate new keys and ask again.
//   - An image pins the team's chain of member lists. fleet approve, fleet admit and every later order deliver the
//     current list.
//
// # Where it could break
//
//   - Someone who has an image can claim any serial number. With the plane, they can also read the requests of the other
//     copies, and withhold them.
//   - The plane chooses machine IDs. It could answer with the ID of a machine that the workstation already knows, so that
//     the new encryption key replaces that machine's. The caller must therefore refuse an ID that it knows.
//   - A file can leak after its use. Its secret then opens nothing, because the machine's encryption key is also encrypted
//     with age for a key that stays on the admitting workstation. The file has neither the installation ID nor the machine's
//     private key for orders. With the plane, a team's file does open the orders for its one-time key, and reveals the
//     machine's encryption key and audience.
//   - Someone who has both the file and the plane can substitute another encryption key. This works only until the
//     workstation has decrypted a key: it then keeps that key and forgets the secret.
//   - A user can give a long code to the plane, for example on a forged approval page. The plane can then make its
//     own key a signer while the machine waits. The machine's screen therefore warns against it.
//
// The package knows neither planes, SSH nor the file system.
//
// # Learning a signing key
//
// A workstation can also learn a machine's signing key from the result of its next order. The order contains a secret that
// the plane cannot read, and the machine uses it to prove that the key is its own.
//
// # A stolen image together with the plane
//
// A thief who has a disk image and controls the plane can hide the real machine's request, so the theft goes
// unnoticed. They can read other copies' serial numbers, public keys and audiences, and keep a new copy from learning
// of later changes to the member list. They still cannot sign an order, add a signer or change a label.
//
// # Rare cases of disk images
//
//   - no serial number: Approve the machine by its code.
//   - the image was booted before copying: A copy generates new keys if it finds different hardware. Approve
//     indistinguishable copies one at a time.
//   - its creator left the team: The image remains valid.
//   - the image is outdated: A copy can still join with an admission on its boot partition.
package join
