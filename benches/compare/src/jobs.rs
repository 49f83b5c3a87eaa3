//! The jobs of a shop, as JSON. A seed always gives the same ones.
//!
//! In a template, `<a|b>` is one of those words, `<1-9>` is a number in that range, `<4*item>` is a list of one to four items, and
//! `<40 words>` is a text of up to 40 words. Any other `<name>` is one of [`PARTS`], or is made by [`Shop::value`].

use fastrand::Rng;

const ENVELOPE: &str = r#"{"id":"<uuid>","name":"NAME","queue":"<default|default|default|urgent|bulk>","created_at":"<now>","attempt":<1|1|1|1|1|2|3>,"max_attempts":5,"request_id":"<uuid>","traceparent":"00-<hex><hex>-<hex>-01","origin":"<web|web|api|cron>-<1-12>","shop_id":<1-400>,"timeout_seconds":<30|60|300>,"actor":{"type":"<customer|customer|staff|system>","id":"<uuid>"},"args":{ARGS}}"#;

#[rustfmt::skip]
const JOBS: [(&str, &str); 20] = [
    ("orders.confirm", r#""order_id":"<uuid>","customer":<customer>,"items":[<4*item>],"ship_to":<address>,"total":<money>"#),
    ("orders.cancel", r#""order_id":"<uuid>","cancelled_by":<customer>,"reason":"<60 words>","restock":<flag>,"items":[<3*item>]"#),
    ("payments.capture", r#""payment_id":"pay_<token>","order_id":"<uuid>","charge":<money>,"card":<card>,"billing_address":<address>,"authorized_at":"<date>","idempotency_key":"<uuid>","risk":{"score":<0-99>,"client":<client>}"#),
    ("payments.refund", r#""refund_id":"re_<token>","payment_id":"pay_<token>","refund":<money>,"lines":[<3*item>],"approved_by":"<email>","note":"<40 words>""#),
    ("invoices.render", r#""number":"INV-2026-<100000-999999>","due_at":"<date>","buyer":<address>,"vat_id":"DE<100000000-999999999>","lines":[<4*item>],"net":<amount>,"tax":<amount>,"store_as":"invoices/<uuid>.pdf""#),
    ("shipping.buy_label", r#""shipment_id":"<uuid>","carrier":"<dhl|ups|dpd|gls|fedex>","service":"<standard|express|economy>","from":<address>,"to":<address>,"parcels":[<3*parcel>],"insured":<money>,"instructions":"<20 words>""#),
    ("shipping.track", r#""tracking_number":"1Z<1000000000000000-9999999999999999>","order_id":"<uuid>","expected_at":"<date>","events":[<7*scan>]"#),
    ("returns.open", r#""return_id":"<uuid>","customer":<customer>,"items":[<2*item>],"comment":"<40 words>","photos":[<2*photo>]"#),
    ("stock.reserve", r#""cart_id":"<uuid>","expires_at":"<date>","allow_partial":<flag>,"moves":[<10*move>]"#),
    ("stock.reorder", r#""supplier":{"id":<1-900>,"contact":"<email>","address":<address>},"deliver_by":"<date>","positions":[<5*item>]"#),
    ("catalog.index", r#""product_id":"<uuid>","sku":"<sku>","title":"<8 words>","description":"<110 words>","price":<money>,"tags":[<8*tag>],"in_stock":<flag>"#),
    ("catalog.reprice", r#""campaign":"<4 words>","valid_from":"<date>","valid_until":"<date>","changes":[<14*price>]"#),
    ("images.resize", r#""source":<photo>,"sha256":"<hex><hex><hex><hex>","alt":"<16 words>","variants":[<7*variant>]"#),
    ("mail.send", r#""to":"<email>","reply_to":"help@shop.example","subject":"<10 words>","body":"Hello <first>,\n\n<70 words>.\n\n<50 words>.","unsubscribe":"https://shop.example/u/<token><token>""#),
    ("mail.remind_cart", r#""recipient":<customer>,"left_at":"<date>","cart":[<5*item>],"coupon":"<token>","discount_percent":<5|10|15|20>"#),
    ("push.notify", r#""user_id":<1-3000000>,"title":"<6 words>","text":"<30 words>","link":"https://shop.example/orders/<uuid>","devices":[<4*device>]"#),
    ("reviews.moderate", r#""review_id":"<uuid>","sku":"<sku>","author":<customer>,"stars":<1-5>,"headline":"<8 words>","review":"<110 words>","verified":<flag>"#),
    ("support.route", r#""ticket":<100000-999999>,"channel":"<email|chat|phone|form>","requester":<customer>,"topic":"<8 words>","message":"<80 words>","client":<client>"#),
    ("webhooks.deliver", r#""url":"https://hooks.<last>.example/<token>","signature":"<hex><hex><hex><hex>","event":"order.<paid|shipped|updated|closed>","data":{"order_id":"<uuid>","updated_at":"<date>","items":[<4*item>],"total":<money>}"#),
    ("analytics.record", r#""session_id":"<uuid>","visitor":"<hex>","client":<client>,"views":[<6*view>]"#),
];

#[rustfmt::skip]
const PARTS: [(&str, &str); 23] = [
    ("address", r#"{"name":"<first> <last>","street":"<1-240> <last> <Street|Road|Lane|Avenue|Square>","postcode":"<10000-99999>","city":"<city>","country":"<DE|FR|GB|US|NL|ES|IT|PL>"}"#),
    ("amount", "<1-499>.<0-9><0-9>"),
    ("card", r#"{"brand":"<visa|mastercard|amex>","last4":"<1000-9999>","expires":"<1-12>/<27-32>","fingerprint":"<token>"}"#),
    ("city", "<Berlin|Hamburg|Munich|Paris|Lyon|London|Leeds|Bristol|Chicago|Denver|Austin|Utrecht|Rotterdam|Madrid|Valencia|Milan|Turin|Warsaw|Krakow|Porto|Vienna|Zurich|Ghent|Dublin>"),
    ("client", r#"{"ip":"<11-223>.<0-255>.<0-255>.<1-254>","user_agent":"Mozilla/5.0 (<Windows NT 10.0; Win64; x64|Macintosh; Intel Mac OS X 10_15_7|Linux; Android 14>) AppleWebKit/537.36 Chrome/<118-141>.0.<5000-7400>.<0-200>"}"#),
    ("customer", r#"{"id":"<uuid>","name":"<first> <last>","email":"<email>","phone":"+<1-49><100000000-999999999>","locale":"<en-GB|en-US|de-DE|fr-FR|es-ES>"}"#),
    ("date", "2026-<01|02|03|04|05|06|07|08|09|10|11|12>-<10-28>T<0-1><0-9>:<0-5><0-9>:<0-5><0-9>Z"),
    ("device", r#"{"platform":"<ios|android|web>","token":"<token><token><token>","app_version":"<3-6>.<0-20>.<0-9>","seen_at":"<date>"}"#),
    ("email", "<first>.<last><1-99>@<mail|post|inbox|web|net>.example"),
    ("first", "<Anna|Ben|Carla|David|Elif|Farid|Grace|Hugo|Ines|Jonas|Kasia|Liam|Mei|Noah|Olga|Pedro|Quinn|Rosa|Sven|Tariq|Uma|Viktor|Wendy|Ximena|Yusuf|Zoe|Amir|Bianca|Chloe|Dmitri|Emma|Felix>"),
    ("flag", "<true|false>"),
    ("item", r#"{"sku":"<sku>","title":"<7 words>","quantity":<1|1|1|2|2|3|6>,"unit_price":<amount>,"tax_rate":<0.07|0.19|0.2|0.21>}"#),
    ("last", "<Smith|Mueller|Garcia|Rossi|Kowalski|Dubois|Jansen|Silva|Nguyen|Patel|Kim|Yilmaz|Novak|Larsen|Murphy|Schneider|Moreau|Romano|Ivanov|Tanaka|Okafor|Haddad|Lindgren|Costa|Walker|Fischer|Bakker|Lopez|Chen|Brown|Horvat|Singh>"),
    ("money", r#"{"amount":<amount>,"currency":"<EUR|EUR|USD|GBP>"}"#),
    ("move", r#"{"sku":"<sku>","count":<1-12>,"warehouse":"<city>","bin":"<A|B|C|D>-<1-60>-<1-8>","lot":"<hex>"}"#),
    ("parcel", r#"{"reference":"<token>","grams":<80-19000>,"cm":[<10-120>,<10-60>,<2-60>]}"#),
    ("photo", r#"{"url":"https://cdn.shop.example/uploads/<uuid>.jpg","bytes":<40000-9000000>}"#),
    ("price", r#"{"sku":"<sku>","old":<amount>,"new":<amount>,"market":"<DE|FR|GB|US>","version":<1-300>}"#),
    ("scan", r#"{"at":"<date>","status":"<accepted|sorted|in_transit|delayed|out_for_delivery>","place":"<city>","detail":"<12 words>"}"#),
    ("sku", "<HOM|KIT|TOY|APP|SHO|GAR|ELE|SPO>-<10000-99999>-<S|M|L|XL>"),
    ("tag", r#""<1 words>""#),
    ("variant", r#"{"width":<160|320|640|1280|1920>,"format":"<webp|avif|jpeg>","quality":<60-95>,"key":"products/<uuid>"}"#),
    ("view", r#"{"at":"<date>","path":"/products/<sku>","search":"<4 words>","ms":<200-90000>,"scrolled":0.<10-99>}"#),
];

/// The common ones first.
const WORDS: &str = "the and a to it is for of with in my was this but not very on that have as so you we are they would after \
    order size quality good delivery price great colour please arrived small works when again only than from just more really \
    product box return days fits well one two still been use bought nice large time back little too what about because before \
    package cotton black white blue green grey red wooden steel leather glass ceramic wool linen bamboo soft light heavy warm \
    shirt jacket shoes boots lamp table chair shelf kettle knife blanket pillow towel bottle backpack charger cable speaker \
    garden kitchen bedroom office outdoor travel winter summer children birthday gift daughter husband friend neighbour weekend \
    broken missing damaged scratched late wrong cheap sturdy comfortable perfect beautiful disappointed happy easy difficult \
    refund exchange invoice address payment account discount voucher warranty replacement courier tracking customer service \
    expected ordered received opened washed tried called waited changed cancelled recommend assemble clean charge send keep \
    yesterday today tomorrow morning evening week month already never always almost exactly quickly slightly unfortunately \
    instructions material surface handle zipper pocket sleeve battery button screen cover frame edge inside bottom picture \
    waterproof adjustable foldable organic recycled handmade classic modern premium compact portable wireless stainless \
    thanks hello regards question problem answer reason option number label door station depot driver signature attempt \
    different similar another several enough without between during through around under while although however otherwise \
    smell noise weight length width pattern finish stitching packaging value design version model brand range season stock";

struct Shop {
    random: Rng,
    words: Vec<&'static str>,
    /// Microseconds since midnight.
    now: u64,
}

/// Without end, and in random order of their names.
pub(crate) fn new(seed: u64) -> impl Iterator<Item = String> {
    let templates = JOBS.map(|(name, args)| ENVELOPE.replace("NAME", name).replace("ARGS", args));
    let words = WORDS.split(' ').collect();
    let mut shop = Shop { random: Rng::with_seed(seed), words, now: 0 };
    std::iter::repeat_with(move || {
        shop.now += shop.random.u64(..100_000);
        let template = &templates[shop.random.usize(..templates.len())];
        shop.fill(template)
    })
}

impl Shop {
    fn fill(&mut self, mut template: &str) -> String {
        let mut text = String::new();
        while let Some((before, rest)) = template.split_once('<') {
            let (name, after) = rest.split_once('>').unwrap();
            text.extend([before, &self.value(name)]);
            template = after;
        }
        text + template
    }

    /// From one to `most` of them.
    fn several(&mut self, most: &str, mut one: impl FnMut(&mut Self) -> String) -> Vec<String> {
        (0..self.random.usize(1..=most.parse().unwrap())).map(|_| one(self)).collect()
    }

    fn word(&mut self) -> String {
        self.words[(self.random.f64().powi(2) * self.words.len() as f64) as usize].to_owned()
    }

    fn value(&mut self, name: &str) -> String {
        if name.contains('|') {
            let words: Vec<_> = name.split('|').collect();
            return self.random.choice(words).unwrap().to_owned();
        }
        if let Some((least, most)) = name.split_once('-') {
            return self
                .random
                .u64(least.parse::<u64>().unwrap()..=most.parse().unwrap())
                .to_string();
        }
        if let Some((most, part)) = name.split_once('*') {
            return self.several(most, |shop| shop.value(part)).join(",");
        }
        if let Some(most) = name.strip_suffix(" words") {
            return self.several(most, Self::word).join(" ");
        }
        match name {
            "hex" => format!("{:016x}", self.random.u64(..)),
            "token" => (0..24).map(|_| self.random.alphanumeric()).collect(),
            "uuid" => {
                let [a, b, c, d, e] = [32, 16, 12, 14, 48].map(|bits| self.random.u64(..1 << bits));
                format!("{a:08x}-{b:04x}-4{c:03x}-{:04x}-{e:012x}", 0x8000 | d)
            }
            "now" => {
                let (seconds, micros) = (self.now / 1_000_000, self.now % 1_000_000);
                let (hour, minute, second) = (seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
                format!("2026-11-27T{hour:02}:{minute:02}:{second:02}.{micros:06}Z")
            }
            _ => self.fill(PARTS.iter().find(|part| part.0 == name).expect(name).1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;
    use std::collections::HashSet;

    #[test]
    fn jobs_are_json_of_about_a_kibibyte_with_twenty_names() {
        let jobs: Vec<_> = new(1).take(2_000).collect();
        let parsed: Vec<Value> = jobs.iter().map(|job| job.parse().expect(job)).collect();
        let distinct = |key| parsed.iter().map(|job| &job[key]).collect::<HashSet<_>>().len();
        assert_eq!(["name", "id", "args"].map(distinct), [20, jobs.len(), jobs.len()]);
        let mean = jobs.concat().len() / jobs.len();
        assert!((970..1_080).contains(&mean), "{mean}");
    }

    #[test]
    fn the_seed_decides() {
        assert!(new(1).take(50).eq(new(1).take(50)));
        assert_ne!(new(1).next(), new(2).next());
    }
}
