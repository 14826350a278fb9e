//! Recording what a request waits for.

pub use minikv_base::steps::{
    Recording, StepTiming, WaitStep, Waiting, Waits, begin, note, number, recorded, recorded_once,
    waited, waits,
};

#[deprecated(note = "use `WaitStep`")]
pub use self::WaitStep as Step;
#[deprecated(note = "use `StepTiming`")]
pub type Line = StepTiming;
