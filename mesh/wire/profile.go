package wire

import "idlemesh/gpu/profile"

// ProfileLabel is the key of the job label that asks providers for a profile, with any nonempty value. Unlike a new
// field, a label is accepted by nodes of every release, and unlike an environment variable, the module cannot see it.
const ProfileLabel = "idlemesh/profile"

// A ProfileReply holds the profile of a run that has ended. The profile is neither signed nor checked.
type ProfileReply struct {
	Run *profile.Run `cbor:"1,keyasint,omitempty"` // nil if the provider has none
}
