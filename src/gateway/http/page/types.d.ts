// The parts of the API's answers that the page's typed modules use.

export type Place = { hash: string; screen: string; of: string[] };
export type Sensor = { node: string; channel: string };
export type Reading = Sensor & { region: string; value: number | null; sigma: number | null; unit: string | null; liveness?: string; stopped?: 'offline' | 'replaced'; unreachable?: boolean };
export type Member = Sensor & { rule: string; group: string; region: string };
export type Room = { region: string | null; group: string; label?: string; quantity: string; value: number | null; sigma: number | null; unit: string | null };
/** A sensor of a room. One that is offline or unreachable has the `time` of its last reading. */
export type Part = Sensor & { value: number | null; time?: string };
export type RoomRow = Room & Record<'sensors' | 'rejected', Part[]> & { n: number; stale: number; lost?: number; offline?: Part[]; unreachable?: { n: number; sensors: Part[] }; old?: { time: string } };
export type Estimate = Room & { status: string; contributions?: (Sensor & { value: number | null; weight: number; reason?: string })[] };
export type PastEstimate = Room & { time: string; n: number; rejected: Sensor[]; sensors_min?: number };
export type Gateway = { id: string; region: string; liveness: string; unreachable?: boolean; connecting?: boolean; version: string; sensors: number };
export type Overview = { time: string; past?: boolean; answered_by: string; reasons: string[]; problems?: { code: string; text: string; gateways?: string[] }[]; rooms: RoomRow[]; more_rooms: number; gateways: Gateway[]; regions: { id: string; label?: string; leader: string | null }[] };
export type LogEvent = { time: string; kind: string; text: string; region?: string; room?: string; quantity?: string; gateway?: string; channel?: string; alarm?: string };

export type Alarm = { id: string | null; name: string; state: string; region: string; group?: string; sensor?: string; limit?: number; unit?: string; seen: string | null; silenced: boolean; told: { to: string; at: string | null; failed: string | null }[] };
export type Reported = { name: string; region: string; ringing: number; acknowledged: number; silenced: number; as_of?: string };
export type Silence = { id: number; alarm: string; about: string | null; region: string | null; from: string; until: string; comment: string; by: string };
export type Alarms = { alarms: Alarm[]; silences?: Silence[]; silent?: string[]; omitted?: number; last_known?: Reported[] };

export type Target = 'group' | 'sensor' | 'gateway' | 'region';
export type RuleKeys = { name: string; regions?: string[] };
export type AlarmKeys = RuleKeys & Partial<Record<Target | 'quantity' | 'unit' | 'when' | 'for' | 'severity', string> & Record<'above' | 'below' | 'until', number>> & { send?: string[] };
export type GroupKeys = RuleKeys & { label?: string; channels: string[]; nodes?: string[] };
export type Rule<Keys> = { keys: Keys; agreed: boolean; in_file: boolean; built_in?: boolean; watches?: { count: number; first: string[] } };
export type Watched = { name: string; value?: number; sigma?: number; unit?: string };
export type AlarmPreview = { count: number; first: Watched[]; silent: string[]; unit: string | null; refusal?: string; has_mixed_units?: boolean };
export type Receiver = { name: string; gateway: string; online: boolean; failed: string | null };
export type Rules = { alarms: Rule<AlarmKeys>[]; groups: Rule<GroupKeys>[]; receivers: Receiver[]; problems: string[] };

/** A request that a button sends. `done` and `failed` are messages, `then` are sent after success, `next` is the address to show, `keep` is stored with the answer, and `fields` are the labels of a form by the keys that errors name. */
export type Action = { method: string; path: string; body?: object; done?: string; failed: string; question?: string; then?: Action[]; next?: string; help?: string; keep?: object; fields?: Record<string, string>; isQuiet?: boolean };

/** A time span that a chart marks. A rejection has the `gateway` of its sensor. */
export type Annotation = { kind: 'alarm' | 'rejected' | 'outage'; label: string; from: number; to: number; gateway?: string };

export type Comparison = { with: string; age_ms: number; entries: number };
/** What a gateway reports of its links. */
export type Links = { neighbours?: string[] | null; border_links?: string[]; lag_ms: number | null; last_comparison?: Comparison; last_repair?: Comparison };
export type Arrival = { node: string; from: string | null; after_us: number; error_us: number; repaired: boolean };
export type Targets = { gateways: { node: string; state: string }[]; regional?: boolean };
export type TestEntry = { arrivals: Arrival[]; targets: Targets; sent: number };
export type Region = { id: string; label?: string; leader: string | null; state: string; checkpoint?: number; metered?: boolean };
export type Checkpoint = { index: number; taken_at: string; proposer: string; readings: number };
export type Cluster = { time: string; past?: boolean; answered_by: string; gateways: Gateway[]; regions: Region[]; top_leader?: string; checkpoint?: number; saved: string | null };
