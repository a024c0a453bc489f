//! The bodies of the routes under `/api/v1/sagas`.

mod input;
mod view;

pub use input::{
    SagaEndInput, SagaExpireInput, SagaInput, SagaKeyInput, SagaMessageInput, SagaResolveInput,
    SagaRetryInput, SagaSignalByKeyInput, SagaSignalInput, SagaStepInput, SagaWaitInput,
};
pub use view::{
    SagaItem, SagaMessageView, SagaPage, SagaResolutionView, SagaSignalView, SagaStepView, SagaView,
    SagaWaitView,
};
