//! The manual.
//!
//! Links between pages are reference links: `[Scale][scale]`, with `[scale]: scale.md` at the foot of the page.
//! On a repository page that definition counts. In `cargo doc` the definitions below stand first, and the first counts.

macro_rules! pages {
    ($($page:ident)*) => {$(
        #[doc = concat!(
            "[access]: crate::docs::access\n",
            "[alarms]: crate::docs::alarms\n",
            "[architecture]: crate::docs::architecture\n",
            "[connect]: crate::docs::connect\n",
            "[decisions]: crate::docs::decisions\n",
            "[fusion]: crate::docs::fusion\n",
            "[glossary]: crate::docs::glossary\n",
            "[guide]: crate::docs::guide\n",
            "[install]: crate::docs::install\n",
            "[measuring]: crate::docs::measuring\n",
            "[protocol]: crate::docs::protocol\n",
            "[scale]: crate::docs::scale\n",
            "[sites]: crate::docs::sites\n",
            "[verification]: crate::docs::verification\n",
            "[wire]: crate::docs::wire\n",
            "[core]: sensorctl_core\n",
            "[core::fusion]: sensorctl_core::fusion\n",
            "[Fact]: sensorctl_core::gossip::Fact\n",
            "[Group]: sensorctl_core::consensus::Group\n",
            "[Hierarchy]: sensorctl_core::hierarchy::Hierarchy\n",
            "[sim]: sensorctl_sim\n\n",
            include_str!(concat!(stringify!($page), ".md")),
        )]
        pub mod $page {}
    )*};
}

pages! { guide install sites alarms connect access glossary architecture protocol wire decisions fusion scale measuring verification }
