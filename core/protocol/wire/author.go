package wire

// AuthorEnvVar has the fingerprint of the key that wrote the work of an order, if another key has signed the order.
//
// It is a variable and not a field, because an older agent accepts any variable. fleet therefore need not ask the plane
// which agents understand it, and a plane cannot make fleet leave it out. The check of a release keeps the variables of its
// order, and so names its author too.
const AuthorEnvVar = "FLEET_AUTHOR"

// OrderAuthorEnded is the code with which a machine refuses work whose author was removed, has expired, or has lost the
// right to the release.
const OrderAuthorEnded = "author_ended"

// AuthorFingerprint returns the value of AuthorEnvVar, or "" if the signer has written the work.
func (o *Order) AuthorFingerprint() string { return string(o.Env[AuthorEnvVar]) }
