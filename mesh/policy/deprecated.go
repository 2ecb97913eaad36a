package policy

// Deprecated: Use [DeviceState].
type Claim = DeviceState

// Deprecated: Use [ReclaimPolicy].
type Presence = ReclaimPolicy

// Deprecated: Use [SensorReading].
type Sight = SensorReading

// Sample is the policy.yaml of earlier releases.
//
// Deprecated: Use [Template], which has the same values.
const Sample = `# policy.yaml: what this node sells. Every key may be left out.

# floor: the least you take for one hour of this device, in credits.
floor: "0"

# price: lets the ask move above the floor. Up to ceiling it rises while more than fill
# percent of the slots are busy, and falls while fewer are. It always covers electricity, in
# credits per kWh, at the watts that are measured, or else at watts. For instance:
#   price: {ceiling: "0.40", fill: 70, electricity: "0.30", watts: 350}
price: {}

# reservations: lets a tenant book the device within your windows, at price credits an hour.
# Your own work does not take it back then. What you promise and miss is credited, and below
# the availability the node also pays a quarter of the price. p95 is of a service's calls, and
# depends on the tenant's module: leave it out for strangers. For instance:
#   reservations: {price: "0.60", shortest: 30m, availability: 0.99, start-within: 10s, p95: 2s}
reservations: {}

# region: where the node stands, as tenants ask for it, such as eu-de or us-east.
region: ""

# zone: the IANA time zone of the windows below, such as Europe/Berlin.
zone: UTC

# windows: when the node is for sale, every week. None means always. days is a day, a
# range or a list of them; left out it is every day. A window whose until is not after
# its from ends on the next day. For instance nights on working days, and weekends:
#   windows:
#     - {days: mon-thu, from: "18:00", until: "08:00"}
#     - {days: [fri], from: "18:00", until: "24:00"}
#     - {days: [sat, sun], from: "00:00", until: "24:00"}
windows: []

# min-window: what is left of a window is not sold when it is shorter than this.
min-window: 0s

# tiers: which promises you make: bronze may be preempted, silver runs on demand, gold
# is reserved. None means all.
tiers: []

# tenants: the accounts you serve, 52 letters each, as "meshctl key show" prints them.
# None means everybody.
tenants: []

# slots: tasks that run at once. 0 leaves it to the node.
slots: 0

# hand-back: when you want the device back, its task is gone within this time.
hand-back: 5s

# foreign-load: when work that is not the node's takes more than this many percent of the
# device's time for 3 seconds, the device is yours again.
foreign-load: 5

# quiet: the device is for sale again when it has been left alone for so long.
quiet: 3m

# max-celsius: when the device is hotter than this it rests. 0 is no cap; where no sensor
# tells there is none.
max-celsius: 0

# max-watts: when the device draws more than this it rests. 0 is no cap, as above.
max-watts: 0
`
